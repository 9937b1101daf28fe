package client;

import com.linecorp.armeria.client.Endpoint;
import com.linecorp.armeria.client.endpoint.EndpointGroup;
import com.linecorp.armeria.client.eureka.EurekaEndpointGroup;
import com.linecorp.armeria.common.HttpResponse;
import com.linecorp.armeria.common.SessionProtocol;
import com.linecorp.armeria.server.Server;
import com.linecorp.armeria.server.eureka.EurekaUpdatingListener;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** Runs Armeria's Eureka client, as tests/system/clients/frameworks.rs describes. */
public final class ArmeriaDriver implements Lines.Commands {
    private final EndpointGroup nodes;
    private final Server server;
    private final Map<String, EndpointGroup> applications = new HashMap<>();

    private ArmeriaDriver(String app, int port, String addresses) {
        nodes = EndpointGroup.of(Stream.of(addresses.split(",")).map(Endpoint::parse).toList());
        EurekaUpdatingListener registration = EurekaUpdatingListener.builder(SessionProtocol.HTTP, nodes, "/eureka")
                .appName(app)
                .instanceId(app + "-" + port)
                .hostname("localhost")
                .ipAddr("127.0.0.1")
                .renewalInterval(Duration.ofSeconds(1))
                .leaseDuration(Duration.ofSeconds(10))
                .build();
        server = Server.builder()
                .http(new InetSocketAddress("127.0.0.1", port))
                .service("/", (context, request) -> HttpResponse.of(200))
                .serverListener(registration)
                .build();
        server.start().join();
    }

    public static void main(String[] args) throws Exception {
        Lines.serve(new ArmeriaDriver(args[0], Integer.parseInt(args[1]), args[2]));
        System.exit(0);
    }

    @Override
    public Object answer(String command, List<String> names) {
        EndpointGroup group = applications.computeIfAbsent(names.get(0), this::discover);
        return group.endpoints().stream().map(Endpoint::port).toList();
    }

    private EndpointGroup discover(String app) {
        return EurekaEndpointGroup.builder(SessionProtocol.HTTP, nodes, "/eureka")
                .appName(app)
                .registryFetchInterval(Duration.ofSeconds(1))
                .build();
    }

    @Override
    public void stop() {
        server.stop().join();
    }
}
