package gameday;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;

import com.sun.net.httpserver.HttpServer;

import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;

/** A Spring context with its own Eureka client. It serves with the JDK's HTTP server, which is lighter than Tomcat. */
record Instance(ConfigurableApplicationContext context, HttpServer server, AtomicInteger status) {

    /** All contexts share one logging system, whose initialization is not thread-safe. */
    private static final Semaphore LOGGING_SETUP = new Semaphore(1);

    static Instance start(String id, String application, String address, int port, String defaultZone,
            boolean registers) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress(address, port), 0);
        AtomicInteger status = new AtomicInteger(204);
        server.createContext("/", exchange -> {
            exchange.getRequestBody().close();
            exchange.sendResponseHeaders(status.get(), -1);
            exchange.close();
        });
        server.start();

        SpringApplication spring = new SpringApplication(ClientConfiguration.class);
        spring.setDefaultProperties(Map.of(
                "spring.application.name", application,
                "server.port", port,
                "eureka.instance.instance-id", id,
                "eureka.instance.hostname", address,
                "eureka.client.register-with-eureka", registers,
                "eureka.client.service-url.defaultZone", defaultZone));
        LOGGING_SETUP.acquireUninterruptibly();
        spring.addInitializers(context -> LOGGING_SETUP.release());
        return new Instance(spring.run(), server, status);
    }

    /** As on SIGTERM, the port closes without waiting for the deregistration. */
    void stop() {
        server.stop(0);
        context.close();
    }
}
