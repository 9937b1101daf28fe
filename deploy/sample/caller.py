"""Calls the instances of orders continuously, and fetches the registry every 5 s (Eureka clients default to 30 s). Prints
the number of calls that each version served, and the number that failed."""

import base64
import collections
import itertools
import json
import os
import pathlib
import ssl
import time
import urllib.parse
import urllib.request

REGISTRIES = os.environ.get("RS_REGISTRY_URLS", "http://127.0.0.1:8761").split(",")
PASSWORD_FILE = os.environ.get("RS_REGISTRY_PASSWORD_FILE")
TLS = ssl.create_default_context(cafile=os.environ.get("RS_REGISTRY_CA_FILE"))
# Returning the registry's cookie makes drains wait for this caller, even if its fetches are irregular.
OPENER = urllib.request.build_opener(urllib.request.HTTPSHandler(context=TLS), urllib.request.HTTPCookieProcessor())
READ_SECONDS = 5


def get(url):
    """Fetches a URL. As in the CLI, a user without a password takes it from RS_REGISTRY_PASSWORD_FILE."""
    parts = urllib.parse.urlsplit(url)
    headers = {"Accept": "application/json"}
    if parts.username:
        password = urllib.parse.unquote(parts.password or "")
        if not password and PASSWORD_FILE:
            password = pathlib.Path(PASSWORD_FILE).read_text(encoding="utf-8").rstrip("\r\n")
        credentials = f"{urllib.parse.unquote(parts.username)}:{password}"
        headers["Authorization"] = f"Basic {base64.b64encode(credentials.encode()).decode()}"
    request = urllib.request.Request(without_credentials(url), headers=headers)
    with OPENER.open(request, timeout=3) as response:
        return response.read()


def without_credentials(url):
    parts = urllib.parse.urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()


def addresses():
    """Returns the UP instances from the first node that responds."""
    for registry in REGISTRIES:
        try:
            instances = json.loads(get(f"{registry}/eureka/apps/ORDERS"))["application"]["instance"]
            return [f"{one['ipAddr']}:{one['port']['$']}" for one in instances if one["status"] == "UP"]
        except OSError as error:
            print(f"{without_credentials(registry)}: {error}", flush=True)
    return []


counts = collections.Counter()
known = []
while True:
    known = addresses() or known
    end = time.monotonic() + READ_SECONDS
    for address in itertools.cycle(known or [None]):
        if time.monotonic() > end:
            break
        time.sleep(0.01)
        if address:
            try:
                counts[get(f"http://{address}/").decode().split(" at ")[0]] += 1
            except OSError as error:
                counts["failed"] += 1
                print(f"{address}: {error}", flush=True)
    print(", ".join(f"{name}: {count}" for name, count in sorted(counts.items())) or "no instance yet", flush=True)
