package gameday;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.context.ApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.web.client.RestTemplate;

/** Calls applications in turn through Spring Cloud LoadBalancer, and reports changes to its Eureka client's cache. */
final class Caller {

    /** Calls run outside the timer's thread, so that timeouts do not lower the call rate. */
    private static final ExecutorService CALL_POOL = Executors.newCachedThreadPool();

    private final String id;

    private final List<String> callees;

    private final RestTemplate restTemplate;

    private final DiscoveryClient discovery;

    private List<String> reportedInstances = List.of();

    private int callCount;

    Caller(String id, ApplicationContext context, List<String> callees) {
        this.id = id;
        this.callees = callees;
        restTemplate = context.getBean(RestTemplate.class);
        discovery = context.getBean(DiscoveryClient.class);
    }

    void start(Duration interval) {
        Executors.newSingleThreadScheduledExecutor()
            .scheduleAtFixedRate(this::tick, 0, interval.toMillis(), TimeUnit.MILLISECONDS);
    }

    private void tick() {
        String callee = callees.get(callCount++ % callees.size());
        CALL_POOL.execute(() -> call(callee));
        reportCache();
    }

    private void call(String callee) {
        long startMillis = System.currentTimeMillis();
        try {
            restTemplate.getForEntity("http://" + callee + "/", Void.class);
            Events.emit(startMillis, "succeeded", id, List.of(callee));
        }
        catch (RuntimeException failure) {
            String cause = NestedExceptionUtils.getMostSpecificCause(failure).getClass().getSimpleName();
            Events.emit(startMillis, "failed", id, List.of(callee, cause));
        }
    }

    private void reportCache() {
        List<String> instances = callees.stream()
            .flatMap(callee -> discovery.getInstances(callee).stream())
            .map(ServiceInstance::getInstanceId)
            .sorted()
            .toList();
        if (!instances.equals(reportedInstances)) {
            reportedInstances = instances;
            Events.emit(System.currentTimeMillis(), "cached", id, instances);
        }
    }
}
