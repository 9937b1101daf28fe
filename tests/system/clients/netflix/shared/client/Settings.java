package client;

import com.netflix.config.ConfigurationManager;
import com.netflix.discovery.DefaultEurekaClientConfig;
import com.netflix.discovery.EurekaClientConfig;
import java.util.Map;
import java.util.Optional;

/** The client's settings, which other applications have in eureka-client.properties. */
final class Settings {
    private Settings() {}

    /** The settings of one client, which has its own namespace. */
    static EurekaClientConfig of(String namespace, String urls, Map<String, String> others) {
        set(namespace, "shouldUseDns", "false");
        set(namespace, "serviceUrl.default", urls);
        others.forEach((name, value) -> set(namespace, name, value));
        return new DefaultEurekaClientConfig(namespace + ".");
    }

    /** A duration that an environment variable may set. */
    static int secs(String name, int otherwise) {
        return Optional.ofNullable(System.getenv(name)).map(Integer::valueOf).orElse(otherwise);
    }

    private static void set(String namespace, String name, String value) {
        ConfigurationManager.getConfigInstance().setProperty(namespace + "." + name, value);
    }
}
