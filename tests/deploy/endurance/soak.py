"""Runs deployments, crashes, long polls and watches against three TLS nodes with four workers each. See run.sh.

It fails if a node hangs, a live instance loses its lease, a drain is not confirmed, a probe misses a crash, a watcher
misses a change, or memory keeps growing.
"""

import base64
import itertools
import json
import queue
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from http.client import HTTPSConnection
from pathlib import Path
from statistics import median

NODES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
TLS = ssl.create_default_context(cafile="operator/ca.pem")
PASSWORD = Path("operator/apps.password").read_text().strip()
AUTHORIZATION = "Basic " + base64.b64encode(f"apps:{PASSWORD}".encode()).decode()

DEPLOYED_APPLICATIONS = 8
CRASHING_APPLICATIONS = 2
INSTANCES_PER_APPLICATION = 10
RENEWAL_SECS = 2
# Longer than the timeout, so that only a probe can hide a crashed instance in time.
LEASE_SECS = 90
TIMEOUT_SECS = 40
# Lets a new instance accept a probe before its turn to crash.
CRASH_INTERVAL_SECS = 20
SAMPLE_SECS = 5
# Between the last two sixths of the run. Nodes remember removed instances for 10 minutes.
MAX_GROWTH_KIB = 2048

failures = queue.SimpleQueue()
counts = Counter()
instance_numbers = itertools.count()


def spawn(task, *arguments):
    thread = threading.Thread(target=task, args=arguments, daemon=True)
    thread.start()
    return thread


def cli(*arguments):
    result = subprocess.run(["./rs-registry", *arguments], capture_output=True, text=True, timeout=180)
    assert result.returncode == 0, result


class Client:
    """One persistent connection that returns the cookie, as Spring does."""

    def __init__(self, node):
        self.connection = HTTPSConnection(node, 8761, timeout=TIMEOUT_SECS, context=TLS)
        self.headers = {"Authorization": AUTHORIZATION, "Content-Type": "application/json"}

    def open(self, method, path, body=None, accept="application/json"):
        self.connection.request(method, path, body, {**self.headers, "Accept": accept})
        response = self.connection.getresponse()
        assert response.status in (200, 204), (self.connection.host, method, path, response.status, response.read())
        if cookie := response.getheader("Set-Cookie"):
            self.headers["Cookie"] = cookie.split(";")[0]
        return response

    def request(self, method, path, body=None):
        return self.open(method, path, body).read()


class Instance:
    def __init__(self, app):
        number = next(instance_numbers)
        self.id = f"{app.lower()}-{number}"
        self.path = f"/eureka/apps/{app}/{self.id}"
        # Its own address, so that no later instance reuses the port of a crashed one.
        address = f"127.1.{number // 250 % 250}.{number % 250 + 1}"
        self.listener = socket.create_server((address, 8080))
        self.listener.setblocking(False)
        document = {
            "instanceId": self.id,
            "app": app,
            "hostName": address,
            "ipAddr": address,
            "status": "UP",
            "port": {"$": 8080, "@enabled": "true"},
            "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
            "leaseInfo": {"renewalIntervalInSecs": RENEWAL_SECS, "durationInSecs": LEASE_SECS},
        }
        self.client = Client(NODES[number % len(NODES)])
        self.client.request("POST", f"/eureka/apps/{app}", json.dumps({"instance": document}))
        self.stopped = threading.Event()
        self.renewals = spawn(self.renew)

    def renew(self):
        while not self.stopped.wait(RENEWAL_SECS):
            self.client.request("PUT", self.path)
            counts["renewals"] += 1
            with suppress(BlockingIOError):
                while True:
                    self.listener.accept()[0].close()

    def stop(self, deregisters):
        self.stopped.set()
        self.renewals.join()
        if deregisters:
            self.client.request("DELETE", self.path)
        self.listener.close()
        self.client.connection.close()


class Watcher:
    def __init__(self, node):
        self.ids = set()
        self.changed = threading.Condition()
        self.client = Client(node)
        spawn(self.read, self.client.open("GET", "/api/watch", accept="text/event-stream"))

    def read(self, stream):
        event = None
        for line in stream:
            field, _, value = line.decode().strip().partition(": ")
            if field == "event":
                event = value
            elif field == "data":
                self.apply(event, json.loads(value))
        raise AssertionError(f"{self.client.connection.host} ended a watch")

    def apply(self, event, data):
        with self.changed:
            if event == "snapshot":
                self.ids.update(instance["id"] for instance in data["instances"])
            elif event == "put" and "mark" not in data:
                self.ids.add(data["id"])
            elif event in ("put", "delete"):
                self.ids.discard(data["id"])
            self.changed.notify_all()

    def wait_for_replacement(self, old, new):
        with self.changed:
            is_replaced = self.changed.wait_for(lambda: new.id in self.ids and old.id not in self.ids, TIMEOUT_SECS)
        assert is_replaced, f"the watcher of {self.client.connection.host} did not see {new.id} replace {old.id}"


def long_poll(node):
    client = Client(node)
    client.headers["Accept-Encoding"] = "gzip"
    client.request("GET", "/eureka/apps")
    while True:
        client.request("GET", "/eureka/hold-900ms/apps/delta")
        counts["long polls"] += 1
        time.sleep(0.2)


def drain(app, instance):
    cli("drain", app, instance.id, "--settle", "2s")
    instance.stop(deregisters=True)
    counts["drains"] += 1


def crash(_app, instance):
    time.sleep(CRASH_INTERVAL_SECS)
    instance.stop(deregisters=False)
    counts["crashes"] += 1


def replace_instances(app, remove, watchers):
    instances = [Instance(app) for _ in range(INSTANCES_PER_APPLICATION)]
    while True:
        instances.append(Instance(app))
        oldest = instances.pop(0)
        remove(app, oldest)
        for watcher in watchers:
            watcher.wait_for_replacement(oldest, instances[-1])


def start_node(node):
    with open(f"{node}.log", "w") as log:
        command = ["./rs-registry", "serve", "--config", f"{node}/node.toml", "--threads", "4"]
        return subprocess.Popen(command, stdout=log, stderr=log, env={})


def heap_kib(process):
    """Excludes the pages of the binary, which the kernel may drop and reload."""
    return int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1])


def check_memory(node, samples):
    length = len(samples) // 6
    sixths = [median(samples[part * length : (part + 1) * length]) for part in range(6)]
    print(f"{node}: MiB in each sixth of the run:", *(f"{kib / 1024:.1f}" for kib in sixths))
    assert sixths[-1] - sixths[-2] <= MAX_GROWTH_KIB, f"the memory of {node} has not leveled off"


def main(minutes):
    threading.excepthook = lambda failure: failures.put(failure.exc_value)
    processes = {node: start_node(node) for node in NODES}
    cli("cluster", "wait-healthy")
    watchers = [Watcher(node) for node in NODES * 2]
    for node in NODES * 4:
        spawn(long_poll, node)
    for number in range(DEPLOYED_APPLICATIONS):
        spawn(replace_instances, f"DEPLOYED{number}", drain, watchers)
    for number in range(CRASHING_APPLICATIONS):
        spawn(replace_instances, f"CRASHING{number}", crash, watchers)

    samples = {node: [] for node in NODES}
    deadline = time.monotonic() + 60 * minutes
    while time.monotonic() < deadline:
        with suppress(queue.Empty):
            raise failures.get(timeout=SAMPLE_SECS)
        for node, process in processes.items():
            Client(node).request("GET", "/livez")
            samples[node].append(heap_kib(process))

    # This also fails if the nodes' states differ.
    cli("cluster", "wait-healthy")
    for activity in ("renewals", "long polls", "drains", "crashes"):
        print(f"{counts[activity]:,} {activity}")
        assert counts[activity] >= minutes, f"too few {activity}"
    for node in NODES:
        check_memory(node, samples[node])


if __name__ == "__main__":
    main(int(sys.argv[1]))
