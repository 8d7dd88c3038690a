"""What the tests of a network policy share."""

from __future__ import annotations

import json
import shlex

# Answers at ports 81 and 82, by TCP and UDP, in both families.
SERVER = """\
import select, socket
def opened(kind, port):
    sock = socket.socket(socket.AF_INET6, kind)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind(("", port))
    return sock
datagrams = [opened(socket.SOCK_DGRAM, port) for port in (81, 82)]
listeners = [opened(socket.SOCK_STREAM, port) for port in (81, 82)]
for sock in listeners:
    sock.listen(999)
for sock in datagrams:
    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
while True:
    for sock in select.select(datagrams + listeners, [], [])[0]:
        try:
            if sock in listeners:
                with sock.accept()[0] as connection:
                    connection.send(b"!")
            else:
                data, asked_at, _, client = sock.recvmsg(99, 99)
                sock.sendmsg([data], [(a, b, at[:16] + bytes(4)) for a, b, at in asked_at], 0, client)
        except OSError:
            pass
"""
# Prints which of its targets answer. It tries until all have that should, and for 1.5 s in any case.
CLIENT = """\
import contextlib, json, select, socket, sys, time
targets, sockets, answered = json.loads(sys.argv[1]), {}, set()
for number, (address, protocol, port, _) in enumerate(targets):
    six = ":" in address
    icmp = socket.SOCK_RAW, 58 if six else 1
    kind = {"tcp": (socket.SOCK_STREAM,), "udp": (socket.SOCK_DGRAM,), "icmp": icmp}
    sock = socket.socket(socket.AF_INET6 if six else socket.AF_INET, *kind[protocol])
    sock.setblocking(False)
    sock.connect_ex((address, port))
    sockets[sock] = number, protocol, six
began = time.monotonic()
wanted = {number for number, target in enumerate(targets) if target[3]}
while time.monotonic() - began < (1.5 if answered >= wanted else 15):
    for sock, (_, protocol, six) in sockets.items():
        with contextlib.suppress(OSError):
            protocol == "tcp" or sock.send(bytes.fromhex("8000000000070000" if six else "0800f7f800070000"))
    time.sleep(0.25)
    for sock, (number, protocol, six) in list(sockets.items()):
        with contextlib.suppress(OSError):
            while data := sock.recv(999):
                if protocol != "icmp" or data[0 if six else 20] == (129 if six else 0):
                    answered.add(number)
print(json.dumps(sorted(answered)))
"""


def make_nsenter_prefix(container):
    """Return the prefix that runs a command in a container's network namespace, or in the host's for no
    container."""
    return f"nsenter -n -t $(docker inspect -f '{{{{.State.Pid}}}}' {container}) " if container else ""


def make_python_command(program, *arguments):
    return shlex.join(("python3", "-c", program, *map(str, arguments)))


def start_echo_server(bed, host, container=""):
    """Start `SERVER`, in a unit whose name begins with t-."""
    unit = f"systemd-run --quiet --collect --unit t-{container or host}"
    listens = f"{make_nsenter_prefix(container)}ss -Hltn | grep -q :82"
    bed.do(
        host,
        f"{unit} {make_nsenter_prefix(container)}{make_python_command(SERVER)}; "
        f"until {listens}; do sleep 0.02; done",
    )


def find_policy_mismatches(bed, host, container, targets):
    """Return the targets whose reachability is unexpected. Each is an address, protocol, port and expected
    result."""
    answered = json.loads(
        bed.do(host, make_nsenter_prefix(container) + make_python_command(CLIENT, json.dumps(targets)))
    )
    return [target for number, target in enumerate(targets) if target[3] != (number in answered)]


def deploy_policy(bed, policy, *options):
    """Write the policy into the inventory, and deploy that."""
    bed.write(bed.inventory.name, bed.wanted() | {"policy": policy})
    return bed.deploy(*options)
