"""Sends orders to the shop's proxies, and prints when each began, its seconds, its way and the answer.

An order has a first line with the answer `SENT`. Orders are POSTs, which a proxy does not send twice. This
runs on a lab host. Its argument has the address and the service of each way, as JSON.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import sys
import threading
import time

BUSY = "busy keep-alive"
SENT, LOST = "sent", "lost"
PAUSE_SECONDS, TIMEOUT_SECONDS, BUSY_CONNECTIONS = 0.5, 50, 2
WAYS: dict[str, list[str]] = {}


def send_order(way: str) -> str:
    """Return the version that has answered, or `LOST` and why."""
    address, service = WAYS[way]
    with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as proxy:
        try:
            proxy.request("POST", "/", b"order")
            answer = proxy.getresponse()
            sender, _, version = answer.read().decode().partition(" ")
        except (OSError, http.client.HTTPException) as e:
            return f"{LOST} {type(e).__name__}"
    return version if (answer.status, sender) == (200, service) else f"{LOST} {answer.status}"


def report_order(way: str) -> str:
    print_answer(began := time.time(), way, SENT)
    print_answer(began, way, answer := send_order(way))
    return answer


def print_answer(began: float, way: str, answer: str) -> None:
    sys.stdout.write(f"{began:.6f}|{time.time() - began:.3f}|{way}|{answer}\n")
    sys.stdout.flush()


def keep_busy() -> None:
    """Send each order as soon as the last is answered, so that nginx's connection is never idle."""
    while True:
        if report_order(BUSY).startswith(LOST):
            time.sleep(0.1)


if __name__ == "__main__":
    WAYS.update(json.loads(sys.argv[1]))
    for _ in range(BUSY_CONNECTIONS if BUSY in WAYS else 0):
        threading.Thread(target=keep_busy, daemon=True).start()
    while True:
        for way in WAYS.keys() - {BUSY}:
            threading.Thread(target=report_order, args=(way,), daemon=True).start()
        time.sleep(PAUSE_SECONDS)
