"""Renews one instance five times per second until SIGTERM, and fails if a heartbeat was accepted by none of the URLs.

Usage: heartbeats.py INSTANCE_ID URL...

Reads ca.pem and apps.password from the working directory. Like a Eureka client, it keeps its connection until a request
fails, and then tries the next URL.
"""

import base64
import http.client
import json
import signal
import ssl
import sys
import threading
from collections import deque
from pathlib import Path
from urllib.parse import urlsplit

INTERVAL_SECS = 0.2
TIMEOUT_SECS = 2


class Client:
    def __init__(self, urls):
        context = ssl.create_default_context(cafile="ca.pem")
        hosts = [urlsplit(url).netloc for url in urls]
        self.connections = deque(
            http.client.HTTPSConnection(host, timeout=TIMEOUT_SECS, context=context) for host in hosts
        )
        credentials = base64.b64encode(b"apps:" + Path("apps.password").read_bytes().strip()).decode()
        self.headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}

    def send(self, method, path, body=None):
        """Returns whether the request succeeded. The extra attempt is for a connection that the server had closed."""
        for _ in range(len(self.connections) + 1):
            connection = self.connections[0]
            try:
                connection.request(method, f"/eureka/apps/HEARTBEATS{path}", body, self.headers)
                response = connection.getresponse()
                text = response.read()
                if response.status < 500:
                    return response.status < 300
                print(f"{connection.host}: {response.status} {text}", file=sys.stderr)
            except (OSError, http.client.HTTPException) as error:
                print(f"{connection.host}: {error!r}", file=sys.stderr)
            connection.close()
            self.connections.rotate(-1)
        return False


def main(instance_id, *urls):
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    client = Client(urls)
    instance = {
        "app": "HEARTBEATS",
        "instanceId": instance_id,
        "hostName": instance_id,
        "ipAddr": "127.0.0.1",
        "dataCenterInfo": {"name": "MyOwn"},
    }
    if not client.send("POST", "", json.dumps({"instance": instance})):
        sys.exit(f"{instance_id}: the registration failed")
    results = []
    while not stopped.wait(INTERVAL_SECS):
        results.append(client.send("PUT", f"/{instance_id}"))
    print(f"{instance_id}: {results.count(False)} of {len(results)} heartbeats failed")
    sys.exit(0 if results and all(results) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
