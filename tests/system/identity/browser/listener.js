// An HTTP or HTTPS server that can be stopped and started again on the same port.

import { once } from "node:events";
import http from "node:http";
import https from "node:https";

export class Listener {
  #server;
  #address;

  constructor({ host, port, cert, key }, isTls, handler) {
    this.#server = isTls ? https.createServer({ cert, key }, handler) : http.createServer(handler);
    this.#address = { host, port };
    this.origin = `${isTls ? "https" : "http"}://${host}:${port}`;
  }

  async start() {
    await once(this.#server.listen(this.#address), "listening");
  }

  stop() {
    this.#server.close();
    this.#server.closeAllConnections();
  }
}
