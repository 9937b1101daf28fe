package client;

import io.micronaut.context.ApplicationContext;
import io.micronaut.discovery.ServiceInstance;
import io.micronaut.discovery.eureka.client.v2.EurekaClient;
import io.micronaut.runtime.server.EmbeddedServer;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import reactor.core.publisher.Mono;

/** Runs Micronaut's Eureka client, as tests/system/clients/frameworks.rs describes. */
public final class MicronautDriver implements Lines.Commands {
    private final ApplicationContext context;

    private MicronautDriver(String app, int port, String addresses) {
        List<String> urls = Stream.of(addresses.split(",")).map(address -> "http://" + address).toList();
        Map<String, Object> properties = Map.of(
                "micronaut.application.name", app,
                "micronaut.server.host", "127.0.0.1",
                "micronaut.server.port", port,
                "micronaut.heartbeat.interval", "1s",
                "micronaut.heartbeat.initial-delay", "1s",
                "eureka.client.default-zone", String.join(",", urls),
                "eureka.client.registration.enabled", true,
                "eureka.client.registration.lease-info.duration-in-secs", 10);
        context = ApplicationContext.builder(properties).banner(false).deduceEnvironment(false).start();
        context.getBean(EmbeddedServer.class).start();
    }

    public static void main(String[] args) throws Exception {
        Lines.serve(new MicronautDriver(args[0], Integer.parseInt(args[1]), args[2]));
        System.exit(0);
    }

    @Override
    public Object answer(String command, List<String> names) {
        List<ServiceInstance> instances =
                Mono.from(context.getBean(EurekaClient.class).getInstances(names.get(0))).block();
        return instances.stream().map(ServiceInstance::getPort).toList();
    }

    @Override
    public void stop() {
        context.getBean(EmbeddedServer.class).stop();
        context.close();
    }
}
