"""Checks made with a probe container's own tools, for the pairs in which a host has no Python.

One `docker exec` on each host makes all its checks; one for each pair would take minutes with 25 hosts. The
script needs only what every busybox image since 1.30 has.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from overweave.agent.probe.transfer import STREAM_BYTES
from overweave.checks.probing.verdict import Verdict
from overweave.core.command import change_script
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Writer
from overweave.core.render import read_bundled_script

from .agents import ProbeEndpoint

ECHO_PORTS = range(20000, 30000)
"""Ports of the echo servers, below those that kernels give out. Two proofs may share a container."""
CLIENT_SCRIPT = read_bundled_script("checks/proof/probe-checks.sh")
"""The script that runs in the probe container. Its comments say what each check does."""
DOCKER_EXEC_SCRIPT = 'container=$1 script=$2; shift 2; docker exec "$container" sh -c "$script" sh "$@"'
BUSYBOX_CHECKS = ("dns", "icmp", "tcp", "mtu")


def run_checks(
    writers: Mapping[str, Writer],
    endpoints: Mapping[str, ProbeEndpoint],
    wanted: Mapping[tuple[str, str], tuple[str, ...]],
    *,
    containers: Mapping[str, str],
    port: int,
    mtu: int,
    cancel: CancelFlag,
) -> dict[tuple[str, str], dict[str, Verdict]]:
    """Run the ``wanted`` connectivity checks of each host pair with busybox's tools, as far as it has them,
    and return the verdicts.

    ``containers`` names each host's busybox container, which shares the endpoint's network namespace and runs
    an echo server on ``port``.
    """

    def run_checks_on_host(host: str) -> dict[str, dict[str, Verdict]]:
        """Run the check script in one host's busybox container, and return the verdicts by peer and check."""
        names = list(endpoints)
        # Each host begins with the next one, so that they don't all load the first host at once.
        index = names.index(host)
        peers = [endpoints[name] for name in names[index + 1 :] + names[:index] if (host, name) in wanted]
        arguments = build_client_arguments(port, mtu, [(peer.name, peer.address) for peer in peers])
        # The exit code is that of the last check, which may be red.
        result = writers[host].do(
            change_script(f"{DOCKER_EXEC_SCRIPT} || :", containers[host], CLIENT_SCRIPT, *arguments)
        )
        return parse_verdicts(result.stdout)

    verdicts = run_parallel(endpoints, run_checks_on_host, cancel=cancel).all()
    return {
        (a, b): {c: v for c, v in verdicts[a].get(endpoints[b].name, {}).items() if c in checks}
        for (a, b), checks in wanted.items()
    }


def build_echo_server_command(port: int) -> str:
    return f"nc -ll -p {port} -e cat"


def build_client_arguments(port: int, mtu: int, peers: Iterable[tuple[str, str]]) -> tuple[str, ...]:
    """Build the arguments of `CLIENT_SCRIPT`: the echo server's ``port``, ``mtu`` in bytes, and each peer's
    name and address."""
    return (str(port), str(STREAM_BYTES), str(mtu), *(word for peer in peers for word in peer))


def parse_verdicts(text: str) -> dict[str, dict[str, Verdict]]:
    """Parse lines of the form ``NAME CHECK ok|red DETAIL``. Other lines come from the container's tools, and
    are ignored."""
    verdicts: dict[str, dict[str, Verdict]] = {}
    for line in text.splitlines():
        words = line.split(" ", 3)
        if len(words) == 4 and words[2] in ("ok", "red") and words[1] in BUSYBOX_CHECKS:
            name, check, verdict, detail = words
            trip = _parse_milliseconds(detail) if check == "icmp" and verdict == "ok" else None
            verdicts.setdefault(name, {})[check] = Verdict(verdict == "ok", to_safe_line(detail, 100), trip)
    return verdicts


def _parse_milliseconds(detail: str) -> float | None:
    number = detail.removesuffix(" ms")
    return float(number) if number.replace(".", "", 1).isdecimal() and number.isascii() else None
