"""Sends orders to the shop's proxies, and prints when each began, its seconds, its way and the answer.

An order has a first line with the answer `SENT`. Orders are POSTs, which a proxy does not send twice. This
runs on the proxies' host.
"""

from __future__ import annotations

import contextlib
import http.client
import sys
import threading
import time

BUSY = "busy keep-alive"
WAYS = {
    "nginx": (8001, "web"),
    "nginx, keepalive": (8002, "web"),
    "nginx, fastcgi": (8003, "php"),
    "HAProxy": (8005, "web"),
    BUSY: (8004, "web"),
}
"""The published port, and the service that must answer."""
SENT, LOST = "sent", "lost"
PAUSE_SECONDS, TIMEOUT_SECONDS, BUSY_CONNECTIONS = 0.5, 30, 2


def send_order(way: str) -> str:
    """Return the version that has answered, or `LOST` and why."""
    port, service = WAYS[way]
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as proxy:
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
    for _ in range(BUSY_CONNECTIONS):
        threading.Thread(target=keep_busy, daemon=True).start()
    while True:
        for way in WAYS.keys() - {BUSY}:
            threading.Thread(target=report_order, args=(way,), daemon=True).start()
        time.sleep(PAUSE_SECONDS)
