package gameday;

import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;

/** Writes one line per event to stdout, in the format that events.py documents. */
final class Events {

    private static final PrintStream STDOUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    private Events() {
    }

    static void emit(long unixMillis, String kind, String instanceId, List<String> details) {
        STDOUT.println(unixMillis + " " + kind + " " + instanceId + " " + String.join(" ", details));
    }
}
