"""The throughput and the latency of a routed fleet's networks, beside a swarm's overlay on the same hosts."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from benchmarks.stream import prepare_requests, ratio, stream
from benchmarks.targets import Target, conclude
from benchmarks.workload import Workload, deployed, must, parser_of

Measures = tuple[Callable[[], float], Callable[[], float]]
"""Of throughput and of latency."""


def main(words: Sequence[str]) -> int:
    wanted = parser_of("packets", __doc__).parse_args(words)
    with deployed(2, wanted.subnet, "--backend", "routed") as workload:
        workload.must(
            "deploy-overlay", "--backend", "swarm", "--network", "swarm", "--subnet", "10.212.0.0/16"
        )
        overlay, routed = _start_servers(workload, "swarm"), _start_servers(workload, "overweave")
        workload.must("deploy-overlay", "--mode", "direct")
        reached = _compare("the mode direct", routed, overlay, 0.9, 1.15)
        workload.must("deploy-overlay", "--mode", "vxlan")
        reached += _compare("the main network", routed, overlay, 0.9, 1.15)
        workload.must("apply-networks", "--external", "further")
        further = _start_servers(workload, "further")
        for filtered, limits in ((1, (0.95, 1.1)), (0, (1.0, 1.0))):
            for host in workload.hosts:
                must(host, "sysctl", f"net.bridge.bridge-nf-call-iptables={filtered}")
            reached += _compare(f"a further network, bridge netfilter {filtered}", further, overlay, *limits)
    return conclude(*reached)


def _start_servers(workload: Workload, network: str) -> Measures:
    one, two = workload.hosts
    ends = one, f"overweave-anchor-{network}-{one.name}", two, f"overweave-anchor-{network}-{two.name}"
    return stream(*ends), prepare_requests(*ends)


def _compare(name: str, own: Measures, overlay: Measures, throughput: float, latency: float) -> list[Target]:
    """Measure a network against the overlay, with these ratios as its targets."""
    per_byte = 1 / ratio(f"{name}: throughput", own[0], overlay[0])
    return [
        Target(f"{name}: time per byte", round(1 / throughput, 2), "x", per_byte),
        Target(f"{name}: latency", latency, "x", ratio(f"{name}: latency", own[1], overlay[1])),
    ]
