"""One TCP stream between two containers. Single runs differ by a third, so ratios come from many turns."""

from __future__ import annotations

from collections.abc import Callable
from statistics import quantiles

from overweave.lab import LabHost

from .workload import inside, must

PORT, SECONDS, TURNS = 5201, 1, 21
RECEIVER = f"""\
import socket
listener, room = socket.create_server(("", {PORT})), bytearray(1 << 20)
while True:
    with listener.accept()[0] as sock:
        while sock.recv_into(room):
            pass
"""
SENDER = f"""\
import socket, sys, time
data, sent = bytes(1 << 20), 0
with socket.create_connection((sys.argv[1], {PORT}), 10) as sock:
    sock.settimeout(None)
    began = time.monotonic()
    while time.monotonic() < began + {SECONDS}:
        sock.sendall(data)
        sent += len(data)
    sock.shutdown(socket.SHUT_WR)
    sock.recv(1)
print(8 * sent / (time.monotonic() - began))
"""


def stream(sender: LabHost, source: str, receiver: LabHost, target: str) -> Callable[[], float]:
    """Start a receiver in the container ``target``. The result measures the bits per second to it."""
    must(receiver, "systemd-run", "--quiet", *inside(receiver, target), "python3", "-c", RECEIVER)
    of_networks = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    address = must(receiver, "docker", "inspect", "-f", of_networks, target).strip()
    must(receiver, *inside(receiver, target), "sh", "-c", f"until ss -ltn | grep -q :{PORT}; do :; done")
    words = (*inside(sender, source), "python3", "-c", SENDER, address)
    return lambda: float(must(sender, *words))


def ratio(what: str, first: Callable[[], float], second: Callable[[], float]) -> float:
    """The median of the first by the second. They take turns at beginning."""
    ratios = [first() / second() if turn % 2 else 1 / (second() / first()) for turn in range(TURNS)]
    low, middle, high = quantiles(ratios)
    print(f"{what}: {middle:.2f} x; quartiles {low:.2f} and {high:.2f}", flush=True)
    return middle
