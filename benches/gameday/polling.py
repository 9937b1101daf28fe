"""Waiting for servers."""

import asyncio
import urllib.request
from collections.abc import Callable

POLL_INTERVAL_SECS = 5


def http_get(url: str, accept: str = "application/json") -> str:
    """Returns the response's body, or an empty string if the request fails."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, headers={"Accept": accept}), timeout=10) as response:
            return str(response.read(), "utf-8")
    except OSError:
        return ""


async def wait_until(description: str, condition: Callable[[], bool], timeout_secs: float = 600) -> None:
    """Polls `condition` in another thread, so it may block."""
    try:
        async with asyncio.timeout(timeout_secs):
            while not await asyncio.to_thread(condition):
                await asyncio.sleep(POLL_INTERVAL_SECS)
    except TimeoutError as error:
        raise TimeoutError(f"waited {timeout_secs} s for {description}") from error
