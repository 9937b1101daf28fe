package gameday;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.SplittableRandom;

import com.netflix.discovery.shared.resolver.EndpointRandomizer;
import com.netflix.discovery.shared.resolver.EurekaEndpoint;
import com.netflix.discovery.shared.resolver.aws.AwsEndpoint;
import javassist.CannotCompileException;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.NotFoundException;

/**
 * Replaces one client's random order of registry nodes. The client requests an order at startup and every five minutes.
 *
 * <p>The first order is that of {@code defaultZone}. It repeats until {@link #unpinAll}, so the length of the warm-up
 * affects neither the order at the fault nor the sequence of seeded shuffles after it.
 */
public final class NodeOrder implements EndpointRandomizer {

    private static final String RESOLVER_CLASS = "com.netflix.discovery.shared.resolver.aws.ZoneAffinityClusterResolver";

    private static final ThreadLocal<NodeOrder> STARTING_CLIENT = new ThreadLocal<>();

    private static volatile boolean pinned = true;

    private final String instanceId;

    private final Random random;

    private boolean hasResolved;

    private NodeOrder(String instanceId) {
        this.instanceId = instanceId;
        // IDs have nearly consecutive hash codes, and Random's first outputs for such seeds are correlated.
        random = new Random(new SplittableRandom(instanceId.hashCode()).nextLong());
    }

    /**
     * Intercepts the randomizer argument of the resolver's constructor. Must run before any client starts.
     *
     * <p>Netflix's client accepts a randomizer, but Spring's subclass does not expose that parameter. Setting the field
     * afterward is too late, because the client's constructor already picks a node and fetches from it.
     */
    static void install() {
        try {
            CtClass resolver = new ClassPool(true).get(RESOLVER_CLASS);
            resolver.getDeclaredConstructors()[0].insertBefore("$4 = gameday.NodeOrder.currentOr($4);");
            resolver.toClass(AwsEndpoint.class);
        }
        catch (NotFoundException | CannotCompileException failure) {
            throw new IllegalStateException("failed to instrument " + RESOLVER_CLASS, failure);
        }
    }

    /** Called by the instrumented constructor. */
    public static EndpointRandomizer currentOr(EndpointRandomizer fallback) {
        return Objects.requireNonNullElse(STARTING_CLIENT.get(), fallback);
    }

    /** Applies to the client that the current thread starts. */
    static void pin(String instanceId) {
        STARTING_CLIENT.set(new NodeOrder(instanceId));
    }

    static void unpinAll() {
        pinned = false;
    }

    @Override
    public synchronized <T extends EurekaEndpoint> List<T> randomize(List<T> nodes) {
        List<T> order = new ArrayList<>(nodes);
        if (hasResolved && !pinned) {
            Collections.shuffle(order, random);
        }
        hasResolved = true;
        List<String> addresses = order.stream().map(EurekaEndpoint::getNetworkAddress).toList();
        Events.emit(System.currentTimeMillis(), "resolved", instanceId, addresses);
        return order;
    }
}
