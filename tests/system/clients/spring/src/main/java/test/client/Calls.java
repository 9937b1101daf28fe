package test.client;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;

import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.context.annotation.Profile;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.stereotype.Component;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;

/** Calls other applications by their names, through Spring Cloud LoadBalancer. */
@Component
@Profile("caller")
class Calls {

    private final RestTemplate restTemplate;

    private final RestClient restClient;

    private final WebClient webClient;

    Calls(RestTemplate restTemplate, @LoadBalanced RestClient.Builder restClient,
            @LoadBalanced WebClient.Builder webClient) {
        this.restTemplate = restTemplate;
        this.restClient = restClient.build();
        this.webClient = webClient.build();
    }

    /** Makes this many calls; returns the number that each instance answered, and the errors of the others. */
    Result make(String by, String service, int count) {
        Result result = new Result(new HashMap<>(), new ArrayList<>());
        for (int call = 0; call < count; call++) {
            try {
                result.answers.merge(answer(by, "http://" + service + WhoController.PATH), 1, Integer::sum);
            }
            catch (RuntimeException failure) {
                result.failures.add(failure.toString());
            }
        }
        return result;
    }

    private String answer(String by, String url) {
        return switch (by) {
            case "RestTemplate" -> restTemplate.getForObject(url, String.class);
            case "RestClient" -> restClient.get().uri(url).retrieve().body(String.class);
            case "WebClient" -> webClient.get().uri(url).retrieve().bodyToMono(String.class).block();
            case "RestTemplate-POST" -> restTemplate.postForObject(url, UUID.randomUUID().toString(), String.class);
            case "RestClient-POST" ->
                restClient.post().uri(url).body(UUID.randomUUID().toString()).retrieve().body(String.class);
            default -> throw new IllegalArgumentException(by);
        };
    }

    record Result(Map<String, Integer> answers, List<String> failures) {
    }

    /** The setup in Spring Cloud's documentation. */
    @Configuration
    @Profile("caller")
    static class Clients {

        /** The connect and read timeout of the blocking clients. Without it, they have their defaults. */
        private static final Integer TIMEOUT_MS = Integer.getInteger("test.call-timeout-ms");

        private static SimpleClientHttpRequestFactory withTimeouts() {
            SimpleClientHttpRequestFactory factory = new SimpleClientHttpRequestFactory();
            factory.setConnectTimeout(TIMEOUT_MS);
            factory.setReadTimeout(TIMEOUT_MS);
            return factory;
        }

        @Bean
        @LoadBalanced
        RestTemplate restTemplate() {
            return TIMEOUT_MS == null ? new RestTemplate() : new RestTemplate(withTimeouts());
        }

        @Bean
        @LoadBalanced
        RestClient.Builder loadBalancedRestClientBuilder() {
            return TIMEOUT_MS == null ? RestClient.builder() : RestClient.builder().requestFactory(withTimeouts());
        }

        @Bean
        @LoadBalanced
        WebClient.Builder loadBalancedWebClientBuilder() {
            return WebClient.builder();
        }

        @Bean
        @Primary
        RestClient.Builder restClientBuilder() {
            return RestClient.builder();
        }
    }
}
