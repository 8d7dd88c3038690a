"""Clients that look names up and connect without a pause, to count what a fault or an upgrade costs them."""

from __future__ import annotations

import json
from contextlib import contextmanager

from tests.lab.policies import make_nsenter_prefix, make_python_command

from overweave.lab.waiting import wait_for

# Arguments: the file for its counts, and targets. A target is NAME or NAME:PORT. Each query is sent once, by
# UDP and by TCP in turn if the target begins with "tcp/", so a lost one is a failure.
CLIENT = """\
import json, os, socket, struct, sys, time
def resolve(name, by_tcp):
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack("!6H", 7, 256, 1, 0, 0, 0) + labels + struct.pack("!xHH", 1, 1)
    with socket.socket(type=socket.SOCK_STREAM if by_tcp else socket.SOCK_DGRAM) as sock:
        sock.settimeout(20)
        sock.connect(("127.0.0.11", 53))
        sock.send(struct.pack("!H", len(query)) + query if by_tcp else query)
        answer = sock.recv(4096)[2 if by_tcp else 0 :]
    if not answer[7:8].strip(bytes(1)):
        raise OSError(f"no address in {answer[:4].hex()}")
    return socket.inet_ntoa(answer[-4:])
path, rounds, failures = sys.argv[1], 0, []
while True:
    for target in sys.argv[2:]:
        name, _, port = target.rpartition("/")[2].partition(":")
        began, address = time.time(), None
        try:
            address = resolve(name, target.startswith("tcp/") and rounds % 2)
            if port:
                with socket.create_connection((address, int(port)), 20) as sock:
                    assert sock.recv(1)
        except (OSError, AssertionError) as e:
            failures.append(f"{began % 60:.2f} to {time.time() % 60:.2f} s: {target} at {address}: {e!r}")
    rounds += 1
    with open(path + ".new", "w") as file:
        json.dump([rounds, failures[:20]], file)
    os.replace(path + ".new", path)
    time.sleep(0.02)
"""


class Clients:
    """The running request clients. ``placed`` maps each client's container to its host."""

    def __init__(self, bed, placed):
        self._bed, self._placed = bed, placed

    def list_failures(self):
        """Return the failed requests so far, when each client has finished a round that began after now."""
        failures = []
        for container in self._placed:
            wanted = self._read_counts(container)[0] + 2
            wait_for(
                lambda c=container, w=wanted: self._read_counts(c)[0] >= w, 90, f"requests of {container}"
            )
            failures += [f"{container}: {one}" for one in self._read_counts(container)[1]]
        return failures

    def _read_counts(self, container):
        read = f"cat /run/requests-{container} 2> /dev/null || echo [0, []]"
        return json.loads(self._bed.do(self._placed[container], read))


@contextmanager
def run_request_clients(bed, placed, *targets):
    """Run a client in each of these containers. All requests have passed once when the block begins."""
    try:
        for container, host in placed.items():
            client = make_nsenter_prefix(container) + make_python_command(
                CLIENT, f"/run/requests-{container}", *targets
            )
            bed.do(host, f"systemd-run --quiet --collect --unit requests-{container} {client}")
        clients = Clients(bed, placed)
        assert clients.list_failures() == []
        yield clients
    finally:
        for container, host in placed.items():
            bed.do(host, f"systemctl stop requests-{container} || :; rm -f /run/requests-{container}")
