package gameday;

import java.time.Duration;

import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.client.RestTemplate;

@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
class ClientConfiguration {

    /** Applies to calls between applications. Requests to the registry keep their default timeouts. */
    private static final Duration CALL_TIMEOUT = Duration.ofSeconds(5);

    @Bean
    @LoadBalanced
    RestTemplate restTemplate() {
        SimpleClientHttpRequestFactory requests = new SimpleClientHttpRequestFactory();
        requests.setConnectTimeout(CALL_TIMEOUT);
        requests.setReadTimeout(CALL_TIMEOUT);
        return new RestTemplate(requests);
    }
}
