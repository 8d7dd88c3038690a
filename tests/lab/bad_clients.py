"""Runs on a lab host, and misbehaves at both ports of another lab host's monitor.

Prints for each port how the answer to each kind of client began. Fails if a connection outlives its limits.
"""

import contextlib
import json
import random
import select
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

ADDRESS, MOST_BYTES, MOST_CLIENTS, MOST_SECONDS = sys.argv[1], *map(int, sys.argv[2:4]), float(sys.argv[4])
TIMEOUT_SECONDS = 4 * MOST_SECONDS
"""The timeout is generous because the machine may be busy."""


def read_response_start(sock):
    with sock, contextlib.suppress(ConnectionError):
        return sock.recv(12).decode()
    return ""


def run_bad_clients(port):
    def connect(request=b""):
        sock = socket.create_connection((ADDRESS, port), TIMEOUT_SECONDS)
        with contextlib.suppress(ConnectionError):
            sock.sendall(request)
        return sock

    rng = random.Random(port)
    (garbage,) = {
        read_response_start(connect(rng.randbytes(rng.randrange(1, 1000)) + b"\n")) for _ in range(3000)
    }
    responses = {"garbage": garbage}
    responses["oversized"] = read_response_start(
        connect(b"GET /metrics ".ljust(MOST_BYTES + 1) + b"\r\n\r\n")
    )
    responses["endless"] = read_response_start(connect(b"GET /" + bytes(50 << 20)))

    crowd = [connect(b"GET /") for _ in range(10 * MOST_CLIENTS)]
    responses["in a crowd"] = read_response_start(connect(b"GET /metrics HTTP/1.0\r\n\r\n"))
    assert len(crowd) - len(select.select(crowd, [], [], 0)[0]) <= MOST_CLIENTS

    silent, dripping = connect(), connect(b"GET /")
    for _ in range(int(TIMEOUT_SECONDS * 4)):
        if select.select([dripping], [], [], 0.25)[0]:
            break
        dripping.send(b"a")
    else:
        sys.exit(f"port {port} keeps a client that sends a byte now and then")
    return responses | {
        "dripping": read_response_start(dripping),
        "silent": read_response_start(silent),
        "crowd": "".join(map(read_response_start, crowd)),
    }


with ThreadPoolExecutor() as pool:
    print(json.dumps(dict(zip((9789, 9790), pool.map(run_bad_clients, (9789, 9790)), strict=True))))
