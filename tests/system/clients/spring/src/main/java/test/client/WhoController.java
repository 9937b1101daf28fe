package test.client;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** Answers with the name of this instance. */
@RestController
class WhoController {

    static final String PATH = "/who";

    private final String id;

    WhoController(@Value("${eureka.instance.instance-id}") String id) {
        this.id = id;
    }

    @GetMapping(PATH)
    String who() {
        return id;
    }

    /** Logs the body, and responds slowly, so that a test can interrupt a request that has arrived. */
    @PostMapping(PATH)
    String order(@RequestBody String body) throws InterruptedException {
        System.err.println("received POST " + body);
        Thread.sleep(150);
        return id;
    }
}
