"""Calls the service web ten times a second in three ways, and prints each way with its answer or "lost".

It runs on a host, in the network namespace of a container of the project.
"""

from __future__ import annotations

import http.client
import socket
import sys
import threading
import time

WAYS = {"Traefik": ("proxy", 1), "first address": ("web", 1), "next address": ("web", None)}
"""The name, and how many of its addresses are tried."""


def call(name: str, tries: int | None) -> str:
    try:
        addresses = socket.gethostbyname_ex(name)[2]
    except OSError:
        return "lost"
    for address in addresses[:tries]:
        connection = http.client.HTTPConnection(address, timeout=5)
        try:
            connection.request("GET", "/", headers={"Host": "site"})
            answer = connection.getresponse()
            if answer.status == 200:
                return answer.read().decode().strip()
        except (OSError, http.client.HTTPException):
            pass
        finally:
            connection.close()
    return "lost"


def report(way: str) -> None:
    sys.stdout.write(f"{way}:{call(*WAYS[way])}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    while True:
        for way in WAYS:
            threading.Thread(target=report, args=(way,), daemon=True).start()
        time.sleep(0.1)
