"""The throughput of one TCP stream between two containers, and the latency of requests.

Single runs differ by a third, so ratios come from many turns.
"""

from __future__ import annotations

from collections.abc import Callable
from statistics import quantiles

from benchmarks.workload import inside, must
from overweave.lab import LabHost

PORT, REQUEST_PORT, SECONDS, TURNS = 5201, 5202, 1, 21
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
# Both ends share a processor: waking another one takes longer than the whole path, and varies more.
RESPONDER = f"""\
import os, socket
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
listener = socket.create_server(("", {REQUEST_PORT}))
while True:
    with listener.accept()[0] as sock:
        while request := sock.recv(100):
            sock.send(request)
"""
REQUESTER = f"""\
import os, socket, sys, time
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
times = []
with socket.create_connection((sys.argv[1], {REQUEST_PORT}), 10) as sock:
    sock.settimeout(None)
    for _ in range(5000):
        began = time.perf_counter()
        sock.send(bytes(100))
        sock.recv(100)
        times.append(time.perf_counter() - began)
print(sorted(times)[len(times) // 2])
"""


def stream(sender: LabHost, source: str, receiver: LabHost, target: str) -> Callable[[], float]:
    """Start a receiver in the container ``target``. The result measures the bits per second to it."""
    address = _start_server(receiver, target, RECEIVER, PORT)
    words = (*inside(sender, source), "python3", "-c", SENDER, address)
    return lambda: float(must(sender, *words))


def prepare_requests(sender: LabHost, source: str, receiver: LabHost, target: str) -> Callable[[], float]:
    """Start an echo server in the container ``target``. The result measures the median seconds from a
    request to its answer."""
    address = _start_server(receiver, target, RESPONDER, REQUEST_PORT)
    words = (*inside(sender, source), "python3", "-c", REQUESTER, address)
    return lambda: float(must(sender, *words))


def _start_server(receiver: LabHost, target: str, program: str, port: int) -> str:
    """Run a Python program in the container ``target``, wait until it listens, and return the address."""
    must(receiver, "systemd-run", "--quiet", *inside(receiver, target), "python3", "-c", program)
    of_networks = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    address = must(receiver, "docker", "inspect", "-f", of_networks, target).strip()
    must(receiver, *inside(receiver, target), "sh", "-c", f"until ss -ltn | grep -q :{port}; do :; done")
    return address


def ratio(what: str, first: Callable[[], float], second: Callable[[], float]) -> float:
    """The median of the first by the second. They take turns at beginning."""
    ratios = [first() / second() if turn % 2 else 1 / (second() / first()) for turn in range(TURNS)]
    low, middle, high = quantiles(ratios)
    print(f"{what}: {middle:.2f} x; quartiles {low:.2f} and {high:.2f}", flush=True)
    return middle
