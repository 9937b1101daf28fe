package client;

import io.smallrye.stork.Stork;
import io.smallrye.stork.api.Metadata;
import io.smallrye.stork.api.ServiceDefinition;
import io.smallrye.stork.api.ServiceInstance;
import io.smallrye.stork.impl.EurekaMetadataKey;
import io.smallrye.stork.integration.DefaultStorkInfrastructure;
import io.smallrye.stork.servicediscovery.eureka.EurekaConfiguration;
import io.smallrye.stork.serviceregistration.eureka.EurekaRegistrarConfiguration;
import io.smallrye.stork.serviceregistration.eureka.EurekaServiceRegistrar;
import java.util.List;

/** Runs SmallRye Stork's Eureka client, as tests/system/clients/frameworks.rs describes. It supports only one node. */
public final class StorkDriver implements Lines.Commands {
    private final EurekaConfiguration discovery;

    private StorkDriver(String app, int port, String address) {
        String[] hostAndPort = address.split(":");
        discovery = new EurekaConfiguration()
                .withEurekaHost(hostAndPort[0])
                .withEurekaPort(hostAndPort[1])
                .withRefreshPeriod("1S");
        EurekaRegistrarConfiguration registrar =
                new EurekaRegistrarConfiguration().withEurekaHost(hostAndPort[0]).withEurekaPort(hostAndPort[1]);
        Stork.initialize();
        // A service that is defined programmatically gets no registrar.
        EurekaServiceRegistrar registration =
                new EurekaServiceRegistrar(registrar, app, new DefaultStorkInfrastructure());
        Metadata<EurekaMetadataKey> id =
                Metadata.of(EurekaMetadataKey.class).with(EurekaMetadataKey.META_EUREKA_SERVICE_ID, app);
        registration.registerServiceInstance(app, id, "127.0.0.1", port).await().indefinitely();
    }

    public static void main(String[] args) throws Exception {
        Lines.serve(new StorkDriver(args[0], Integer.parseInt(args[1]), args[2]));
        System.exit(0);
    }

    @Override
    public Object answer(String command, List<String> names) {
        String app = names.get(0);
        Stork stork = Stork.getInstance().defineIfAbsent(app, ServiceDefinition.of(discovery));
        List<ServiceInstance> instances = stork.getService(app).getInstances().await().indefinitely();
        return instances.stream().map(ServiceInstance::getPort).toList();
    }

    @Override
    public void stop() {
        Stork.shutdown();
    }
}
