"""Makes the hosts of a lab differ from each other, and from the lab's habits, as real hosts do.

`vary_hosts` changes the machines, and `name_by_address` and `name_by_fqdn` what commands call them.
"""

from __future__ import annotations

import json
import shlex
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from typing import Any

from tests.lab.bed import Bed
from tests.lab.outcome import CommandOutcome

from overweave.core.model import DEFAULT_STORE_IMAGES, MTU_OPTION

DOMAIN = "corp.test"
OUTSIDE_NAME, OUTSIDE_ADDRESS = f"www.{DOMAIN}", "192.0.2.80"
"""The only name that the fleet's name server knows."""
NAME_SERVER_SCRIPT = f"""\
import socket, sys
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.bind((sys.argv[1], 53))
name = b"".join(bytes([len(label)]) + label.encode() for label in "{OUTSIDE_NAME}.".split("."))
record = bytes([192, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]) + socket.inet_aton("{OUTSIDE_ADDRESS}")
while True:
    question, client = sock.recvfrom(512)
    end = question.index(0, 12) + 1
    is_known = question[12:end].lower() == name
    answers = [record] if is_known and question[end + 1] == 1 else []
    head = question[:2] + bytes([129, 128 if is_known else 131, 0, 1, 0, len(answers), 0, 0, 0, 0])
    sock.sendto(head + question[12 : end + 4] + b"".join(answers), client)
"""
RANGE = "10.211.0.0/16"
LOOPBACK_RESOLVER = "127.0.0.53"
BRIDGE_OPTION = "com.docker.network.bridge."
USER, SSH_PORT = "ops", 2222
ADD_SSH_PORT = f"""\
printf 'Port 22\\nPort {SSH_PORT}\\n' > /etc/ssh/sshd_config.d/ports.conf
systemctl restart ssh
"""
# The engine keeps the address of a docker0 that exists, whatever its pools are.
RENEW_DOCKER0 = """\
systemctl stop docker.socket docker
ip link delete docker0
rm -f /var/lib/docker/network/files/local-kv.db
systemctl start docker
"""
BR_NETFILTER_OFF = "for file in /proc/sys/net/bridge/bridge-nf-call-*; do echo 0 > $file; done"


@dataclass(frozen=True)
class Machine:
    """How a host is set up. ``resolv_conf`` is the text of that file, and ``daemon`` that of daemon.json."""

    hostname: str
    resolv_conf: str
    daemon: dict[str, Any] = field(default_factory=dict)
    br_netfilter: bool = True


def describe_machines(name_server: str) -> tuple[Machine, ...]:
    """Return three unlike machines. The first one runs the name server, which has this address."""
    hardened = {
        "bridge": {
            f"{BRIDGE_OPTION}host_binding_ipv4": "127.0.0.1",
            f"{BRIDGE_OPTION}enable_icc": "false",
            "com.docker.network.enable_ipv6": "true",
            MTU_OPTION: "1400",
        },
        "overlay": {MTU_OPTION: "1400"},
    }
    return (
        Machine(
            "WEB-01",
            f"nameserver {LOOPBACK_RESOLVER}\noptions edns0 trust-ad\nsearch .\n",
            # docker0 takes the first pool. The second one is the default range of our network.
            {"default-address-pools": [{"base": base, "size": 24} for base in ("10.210.0.0/24", RANGE)]},
            br_netfilter=False,
        ),
        Machine(
            f"production-docker-worker-in-eu-central-1a-number-00002.{DOMAIN}",
            f"nameserver {name_server}\nsearch {DOMAIN}\n",
            {"dns-opts": ["ndots:2", "timeout:2"], "default-network-opts": hardened},
        ),
        Machine(
            f"db3.{DOMAIN}",
            "nameserver 127.0.0.1\n",
            {"dns": [name_server], "dns-search": [DOMAIN], "default-network-opts": hardened},
            br_netfilter=False,
        ),
    )


def vary_hosts(bed: Bed) -> None:
    """Set up the hosts of a new lab as the machines of `describe_machines`, in turn.

    This is their pristine state from then on."""
    first = bed.hosts[0]
    for address in (LOOPBACK_RESOLVER, first.address):
        bed.do(
            first.name, shlex.join(("systemd-run", "--quiet", "python3", "-c", NAME_SERVER_SCRIPT, address))
        )

    def set_up(host, machine: Machine) -> None:
        daemon = dict(machine.daemon)
        if host.engine.startswith("20.10"):
            # It came with Docker 24, and earlier engines don't start with a key that they don't know.
            daemon.pop("default-network-opts", None)
        hostname = machine.hostname if host.number <= 3 else f"n{host.number}-{machine.hostname}"[:64]
        (host.etc / "docker").mkdir(exist_ok=True)
        (host.etc / "docker/daemon.json").write_text(json.dumps(daemon))
        (host.etc / "resolv.conf").write_text(machine.resolv_conf)
        (host.etc / "hostname").write_text(f"{hostname}\n")
        # As Debian's installer writes it: the host's own name leads to loopback, and no other host is known.
        (host.etc / "hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {hostname}\n")
        renew = RENEW_DOCKER0 if "default-address-pools" in daemon else ""
        # An engine lists the gateway of docker0 only from the start after the one that made the bridge.
        bed.do(host.name, f"hostname {hostname}\n{renew}systemctl restart docker")
        if not machine.br_netfilter:
            bed.do(host.name, BR_NETFILTER_OFF)

    with ThreadPoolExecutor(len(bed.hosts)) as pool:
        list(pool.map(set_up, bed.hosts, cycle(describe_machines(first.address))))
    bed.pristine = bed.state()


def load_image(bed: Bed, image: str, name: str) -> None:
    """Load one of the lab's images on all hosts, under this name. It becomes part of their pristine state."""
    archive = Path(bed.wanted()["images"]["archives"][image]).read_bytes()

    def load(host) -> None:
        assert host.run(("docker", "load"), stdin=archive).ok
        bed.do(host.name, f"docker tag {image} {name}")

    with ThreadPoolExecutor(len(bed.hosts)) as pool:
        list(pool.map(load, bed.hosts))
    bed.pristine = bed.state()


@dataclass(frozen=True)
class NamedHosts:
    """Hosts given only by ``-H``, without an inventory. ``targets`` are its values, and ``names`` appear in
    reports."""

    bed: Bed
    targets: tuple[str, ...]
    names: tuple[str, ...]
    start_options: dict[str, Any] = field(default_factory=dict)

    def fab(self, *words: str, hosts: int | None = None) -> CommandOutcome:
        """Run `fab` with ``-H``, for all hosts or for the first few."""
        return self.bed.run(*words, "-H", ",".join(self.targets[:hosts]), **self.start_options)


def name_by_address(bed: Bed) -> NamedHosts:
    """Name each host by its IP address."""
    addresses = tuple(host.address for host in bed.hosts)
    _replace_inventory(bed)
    return NamedHosts(bed, addresses, addresses)


def name_by_fqdn(bed: Bed) -> NamedHosts:
    """Name the hosts by FQDNs: one with capitals, a very long one, and one as ``user@host:port``.

    The names resolve through an /etc/hosts that only the commands see, in a mount namespace of their own."""
    names = (
        f"WEB-01.{DOMAIN}",
        f"{'production-docker-worker-' * 2}00002.eu-central-1.{DOMAIN}",
        f"db3.{DOMAIN}",
    )
    bed.do(bed.hosts[2].name, ADD_SSH_PORT)
    etc_hosts = bed.folder / "hosts"
    with etc_hosts.open("w") as addresses, (bed.home / ".ssh/known_hosts").open("a") as keys:
        for name, host in zip(names, bed.hosts, strict=True):
            addresses.write(f"{host.address} {name}\n")
            # OpenSSH records names in lower case.
            keys.write(f"{name.lower()},[{name.lower()}]:{SSH_PORT} {host.public_key}\n")
    before = ("unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"', str(etc_hosts))
    targets = (*names[:2], f"{USER}@{names[2]}:{SSH_PORT}")
    _replace_inventory(bed)
    return NamedHosts(bed, targets, names, {"before": before})


def _replace_inventory(bed: Bed) -> None:
    """Put what the lab's inventory provides where commands find it without one.

    The key goes into ~/.ssh/config. Lab hosts have no registry, so they get the lab's image of the store
    under the name of the default image, as if they had pulled it."""
    if store := bed.wanted().get("store"):
        load_image(bed, store["image"], DEFAULT_STORE_IMAGES[store["kind"]])
    (bed.home / ".ssh/config").write_text(f"IdentityFile {bed.wanted()['ssh']['key']}\nUser root\n")
