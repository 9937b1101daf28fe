package client;

import java.net.URI;

/** A request that is about to be sent, with what all versions of Jersey have in common. */
interface Outgoing {
    URI uri();

    void setHeader(String name, String value);

    /** The code of a Jersey client filter. */
    interface Filter {
        void filter(Outgoing request);
    }
}
