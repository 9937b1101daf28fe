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
 * start-pinned DEFAULT_ZONE ID APPLICATION PORT REGISTERS [APPLICATION_TO_CALL...]
 * unpin
 * stop ID
 * fail ID
 * </pre>
 *
 * <p>A pinned client tries its own {@code DEFAULT_ZONE} in order; see {@link NodeOrder}.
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
        NodeOrder.install();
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
                case "start" -> start(defaultZone, words.subList(1, words.size()));
                case "start-pinned" -> {
                    NodeOrder.pin(words.get(2));
                    start(words.get(1), words.subList(2, words.size()));
                }
                case "unpin" -> NodeOrder.unpinAll();
                case "stop" -> instances.remove(words.get(1)).stop();
                case "fail" -> instances.get(words.get(1)).status().set(500);
                default -> throw new IllegalArgumentException("unknown command: " + command);
            }
        }
        catch (IOException | RuntimeException failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private void start(String urls, List<String> arguments) throws IOException {
        String id = arguments.get(0);
        String application = arguments.get(1);
        int port = Integer.parseInt(arguments.get(2));
        boolean registers = Boolean.parseBoolean(arguments.get(3));
        List<String> callees = arguments.subList(4, arguments.size());
        Instance instance = Instance.start(id, application, address, port, urls, registers);
        instances.put(id, instance);
        if (!callees.isEmpty()) {
            new Caller(id, instance.context(), callees).start(callInterval);
        }
        Events.emit(System.currentTimeMillis(), "started", id, List.of());
    }
}
