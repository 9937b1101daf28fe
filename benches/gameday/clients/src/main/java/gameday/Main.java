package gameday;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Runs many Spring applications in one JVM. Arguments: {@code ADDRESS DEFAULT_ZONE CALL_INTERVAL_MS}.
 *
 * <p>Reads these commands from stdin, and reports {@link Events} on stdout:
 *
 * <pre>
 * start ID APPLICATION PORT REGISTERS [APPLICATION_TO_CALL...]
 * stop ID
 * </pre>
 */
public final class Main {

    private final Map<String, Instance> instances = new ConcurrentHashMap<>();

    private final String address;

    private final String defaultZone;

    private final Duration callInterval;

    private Main(String[] args) {
        address = args[0];
        defaultZone = args[1];
        callInterval = Duration.ofMillis(Long.parseLong(args[2]));
    }

    public static void main(String[] args) throws IOException {
        // Spring logs to stdout, which is reserved for events.
        System.setOut(System.err);
        Main main = new Main(args);
        try (var commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
            // Each command gets a thread, because startup and shutdown can hang on an unreachable registry.
            commands.lines().forEach(command -> new Thread(() -> main.executeOrExit(command)).start());
        }
    }

    private void executeOrExit(String command) {
        List<String> words = List.of(command.split(" "));
        try {
            switch (words.get(0)) {
                case "start" -> start(words.get(1), words.get(2), Integer.parseInt(words.get(3)),
                        Boolean.parseBoolean(words.get(4)), words.subList(5, words.size()));
                case "stop" -> instances.remove(words.get(1)).stop();
                default -> throw new IllegalArgumentException("unknown command: " + command);
            }
        }
        catch (IOException | RuntimeException failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private void start(String id, String application, int port, boolean registers, List<String> callees)
            throws IOException {
        Instance instance = Instance.start(id, application, address, port, defaultZone, registers);
        instances.put(id, instance);
        if (!callees.isEmpty()) {
            new Caller(id, instance.context(), callees).start(callInterval);
        }
        Events.emit(System.currentTimeMillis(), "started", id, List.of());
    }
}
