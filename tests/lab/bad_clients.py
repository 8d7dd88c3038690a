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
PATIENCE = 4 * MOST_SECONDS
"""The machine may be busy."""


def answer(sock):
    with sock, contextlib.suppress(ConnectionError):
        return sock.recv(12).decode()
    return ""


def misbehave(port):
    def connect(request=b""):
        sock = socket.create_connection((ADDRESS, port), PATIENCE)
        with contextlib.suppress(ConnectionError):
            sock.sendall(request)
        return sock

    dice = random.Random(port)
    (garbage,) = {answer(connect(dice.randbytes(dice.randrange(1, 1000)) + b"\n")) for _ in range(3000)}
    got = {"garbage": garbage}
    got["oversized"] = answer(connect(b"GET /metrics ".ljust(MOST_BYTES + 1) + b"\r\n\r\n"))
    got["endless"] = answer(connect(b"GET /" + bytes(50 << 20)))

    crowd = [connect(b"GET /") for _ in range(10 * MOST_CLIENTS)]
    got["in a crowd"] = answer(connect(b"GET /metrics HTTP/1.0\r\n\r\n"))
    assert len(crowd) - len(select.select(crowd, [], [], 0)[0]) <= MOST_CLIENTS

    silent, dripping = connect(), connect(b"GET /")
    for _ in range(int(PATIENCE * 4)):
        if select.select([dripping], [], [], 0.25)[0]:
            break
        dripping.send(b"a")
    else:
        sys.exit(f"port {port} keeps a client that sends a byte now and then")
    return got | {
        "dripping": answer(dripping),
        "silent": answer(silent),
        "crowd": "".join(map(answer, crowd)),
    }


with ThreadPoolExecutor() as pool:
    print(json.dumps(dict(zip((9789, 9790), pool.map(misbehave, (9789, 9790)), strict=True))))
