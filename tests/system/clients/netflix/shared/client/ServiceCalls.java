package client;

import com.netflix.appinfo.InstanceInfo;
import com.netflix.discovery.EurekaClient;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Calls another application at the instances that the library chooses. */
final class ServiceCalls {
    private static final HttpClient HTTP = HttpClient.newHttpClient();

    private ServiceCalls() {}

    /** Makes this many calls; returns the number that each instance answered, and the errors of the others. */
    static Map<String, Object> make(EurekaClient client, String vip, int count) throws InterruptedException {
        Map<String, Integer> answers = new HashMap<>();
        List<String> failures = new ArrayList<>();
        for (int call = 0; call < count; call++) {
            try {
                answers.merge(answer(client.getNextServerFromEureka(vip, false)), 1, Integer::sum);
            } catch (IOException | RuntimeException failure) {
                failures.add(failure.toString());
            }
        }
        return Map.of("answers", answers, "failures", failures);
    }

    private static String answer(InstanceInfo instance) throws IOException, InterruptedException {
        URI url = URI.create("http://" + instance.getHostName() + ":" + instance.getPort() + "/who");
        HttpResponse<String> response =
                HTTP.send(HttpRequest.newBuilder(url).build(), HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException(instance.getId() + " answered " + response.statusCode());
        }
        return response.body();
    }
}
