package test.client;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.cloud.netflix.eureka.TimeoutProperties;
import org.springframework.cloud.netflix.eureka.http.DefaultEurekaClientHttpRequestFactorySupplier;
import org.springframework.cloud.netflix.eureka.http.EurekaClientHttpRequestFactorySupplier;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.InterceptingClientHttpRequestFactory;

@Configuration
@ConditionalOnProperty("registry.token-file")
class RegistryToken {

    @Bean
    EurekaClientHttpRequestFactorySupplier registryRequests(@Value("${registry.token-file}") String file) {
        ClientHttpRequestInterceptor addToken = (request, body, execution) -> {
            String token = Files.readString(Path.of(file)).trim();
            request.getHeaders().setBearerAuth(token);
            return execution.execute(request, body);
        };
        TimeoutProperties timeouts = new TimeoutProperties() { };
        timeouts.setConnectTimeout(2000);
        timeouts.setSocketTimeout(2000);
        var defaults = new DefaultEurekaClientHttpRequestFactorySupplier(timeouts, Set.of());
        return (ssl, verifier) -> new InterceptingClientHttpRequestFactory(defaults.get(ssl, verifier), List.of(addToken));
    }
}
