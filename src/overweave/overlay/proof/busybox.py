"""Checks made with a probe container's own tools, for the pairs in which a host has no Python.

One `docker exec` on each host makes all its checks; one for each pair would take minutes with 25 hosts. The
script needs only what every busybox image since 1.30 has.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from overweave.agent.transfer import PAYLOAD
from overweave.core.command import change_script
from overweave.core.parallel import Cancel, each
from overweave.core.printable import one_line
from overweave.core.protocols import Writer
from overweave.core.render import script

from .agents import ProbeEndpoint
from .matrix import Verdict

PORTS = range(20000, 30000)
"""Ports of the echo servers, below those that kernels give out. Two proofs may share a container."""
CLIENT = script("probe-checks.sh")
"""Runs in the probe. Its comments say what each check does."""
EXEC = 'container=$1 script=$2; shift 2; docker exec "$container" sh -c "$script" sh "$@"'
BUSYBOX_CHECKS = ("dns", "icmp", "tcp", "mtu")


def run_checks(
    writers: Mapping[str, Writer],
    endpoints: Mapping[str, ProbeEndpoint],
    wanted: Mapping[tuple[str, str], tuple[str, ...]],
    *,
    containers: Mapping[str, str],
    port: int,
    mtu: int,
    cancel: Cancel,
) -> dict[tuple[str, str], dict[str, Verdict]]:
    """Make those ``wanted`` checks of each pair that busybox can make. ``containers`` are busyboxes in the
    network namespaces of the ``endpoints``, by host, and run `server`."""

    def of_host(host: str) -> dict[str, dict[str, Verdict]]:
        names = list(endpoints)
        # Each host begins with the next one, so that they don't all load the first host at once.
        at = names.index(host)
        peers = [endpoints[name] for name in names[at + 1 :] + names[:at] if (host, name) in wanted]
        arguments = client_arguments(port, mtu, [(peer.name, peer.address) for peer in peers])
        # The exit code is that of the last check, which may be red.
        done = writers[host].do(change_script(f"{EXEC} || :", containers[host], CLIENT, *arguments))
        return parse_verdicts(done.stdout)

    verdicts = each(endpoints, of_host, cancel=cancel).all()
    return {
        (a, b): {c: v for c, v in verdicts[a].get(endpoints[b].name, {}).items() if c in checks}
        for (a, b), checks in wanted.items()
    }


def server(port: int) -> str:
    """The shell command that answers peers."""
    return f"nc -ll -p {port} -e cat"


def client_arguments(port: int, mtu: int, peers: Iterable[tuple[str, str]]) -> tuple[str, ...]:
    """Arguments of `CLIENT`: ``port`` of `server`, ``mtu`` in bytes, and name and address of each peer."""
    return (str(port), str(PAYLOAD), str(mtu), *(word for peer in peers for word in peer))


def parse_verdicts(text: str) -> dict[str, dict[str, Verdict]]:
    """Lines ``NAME CHECK ok|red DETAIL``; anything else comes from the container's tools."""
    verdicts: dict[str, dict[str, Verdict]] = {}
    for line in text.splitlines():
        words = line.split(" ", 3)
        if len(words) == 4 and words[2] in ("ok", "red") and words[1] in BUSYBOX_CHECKS:
            name, check, verdict, detail = words
            trip = _milliseconds(detail) if check == "icmp" and verdict == "ok" else None
            verdicts.setdefault(name, {})[check] = Verdict(verdict == "ok", one_line(detail, 100), trip)
    return verdicts


def _milliseconds(detail: str) -> float | None:
    number = detail.removesuffix(" ms")
    return float(number) if number.replace(".", "", 1).isdecimal() and number.isascii() else None
