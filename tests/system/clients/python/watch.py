"""Follows changes with httpx-sse, and keeps what its events say.

Its arguments are the URLs to follow. It turns to the next one when a connection ends. On stdin, `see` is answered by the
status of each instance and by the number of resets, and `stop` as in tests/system/clients/application.rs."""

import itertools
import json
import os
import sys
import threading
import time

import httpx
from httpx_sse import connect_sse


class Known:
    def __init__(self):
        self.lock, self.statuses, self.resets = threading.Lock(), {}, 0

    def put(self, instance):
        self.statuses[f"{instance['app']}/{instance['id']}"] = instance["status"]

    def take(self, event, data):
        with self.lock:
            if event == "reset":
                self.statuses.clear()
                self.resets += 1
            elif event == "snapshot":
                for instance in data["instances"]:
                    self.put(instance)
            elif event == "put":
                self.put(data)
            elif event == "delete":
                del self.statuses[f"{data['app']}/{data['id']}"]

    def text(self):
        with self.lock:
            return json.dumps({"statuses": self.statuses, "resets": self.resets})


def follow(urls, known):
    last_id, retry = "", 1000
    # The connection is never quiet for longer than 15 s.
    client = httpx.Client(timeout=httpx.Timeout(5, read=20), trust_env=False)
    for url in itertools.cycle(urls):
        try:
            with connect_sse(client, "GET", url, headers={"Last-Event-ID": last_id}) as events:
                for event in events.iter_sse():
                    last_id, retry = event.id, retry if event.retry is None else event.retry
                    if event.data:
                        known.take(event.event, json.loads(event.data))
        except httpx.TransportError as error:
            print(f"{url}: {error!r}", file=sys.stderr)
        time.sleep(retry / 1000)


def main():
    known = Known()
    threading.Thread(target=follow, args=(sys.argv[1:], known), daemon=True).start()
    print("ready", flush=True)
    for line in sys.stdin:
        print(known.text() if line.strip() == "see" else "stopped", flush=True)
        if line.strip() == "stop":
            break
    os._exit(0)


if __name__ == "__main__":
    main()
