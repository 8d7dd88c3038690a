"""Proves every directed pair of hosts, between containers on the network."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, run_parallel, start_in_background
from overweave.core.protocols import Clock, Progress, Writer
from overweave.overlay.probing.verdict import Verdict
from overweave.remote.facts.docker.attachments import list_attachments

from . import agents, busybox, probes
from .agents import AgentResults, DirectedPair, ProbeEndpoint
from .choice import Choice
from .cleartext_capture import capture_cleartext
from .matrix import BETWEEN_ANCHORS, HEAVY_CHECKS, IsolationResult, Matrix, PairResult, list_heavy_check_peers
from .proof_target import ProofTarget
from .signs import DiagnosisContext
from .vxlan_state import VxlanSnapshots, gather_namespaces


@frozen
class ProofObservations:
    """A connectivity test's results, with the observations needed to diagnose failures, such as FDB
    entries."""

    matrix: Matrix
    context: DiagnosisContext


def prove(
    writers: Mapping[str, Writer],
    place: ProofTarget,
    choice: Choice,
    *,
    clock: Clock,
    cancel: CancelFlag,
    progress: Progress,
) -> ProofObservations:
    """Test connectivity between containers on every pair of hosts, on the network ``place``. Failed checks
    are returned, not raised.

    The checks run between the idle anchor containers that Overweave keeps on the network. If a host has none,
    or the choice is ``fresh``, each host gets a probe container, which is always removed. Raises if one can't
    start.
    """
    started = clock.monotonic()
    hosts = tuple(writers)
    if not place.has_vxlan:
        choice = replace(choice, names=tuple(name for name in choice.names if name != "vxlan"))
    chosen = assign_checks_to_pairs(hosts, choice)
    avoid = place.avoid if choice.isolation else {}
    on_anchors = not choice.fresh and place.anchors.keys() == writers.keys()
    with contextlib.ExitStack() as stack:

        def start_probes(
            modes: Mapping[str, str], images: Mapping[str, str], port: int = 0
        ) -> Mapping[str, str]:
            """Start a temporary test container on each host, and return their names. ``modes`` are Docker
            network modes by host; with a ``port``, the containers run an echo server."""
            return stack.enter_context(
                probes.run_probe_containers(writers, modes, images=images, port=port, cancel=cancel)
            )

        def find_endpoint(host: str) -> ProbeEndpoint:
            """Look up the address and the process ID of a host's test container."""
            return probes.find_endpoint(writers[host].engine, host, container_names[host], place.network)

        if not on_anchors:
            progress("", f"proof: a probe container on each of {len(hosts)} hosts")
        container_names = (
            place.anchors if on_anchors else start_probes(dict.fromkeys(hosts, place.network), place.images)
        )
        namespaces = start_in_background(lambda: gather_namespaces(writers, place, cancel))
        endpoints = run_parallel(hosts, find_endpoint, cancel=cancel).all()
        if chosen:
            progress("", f"proof: {len(chosen)} directed pairs")
        namespaces_before = namespaces()
        stop_watching = stack.enter_context(
            capture_cleartext(
                writers,
                place.encryption if chosen else None,
                {link.vni for namespace in namespaces_before.values() for link in namespace.vxlans()},
                seconds=agents.compute_agent_lifetime(choice.timeout, len(hosts)),
                clock=clock,
                cancel=cancel,
            )
        )
        run_checks = partial(
            agents.run_checks,
            writers,
            wanted=chosen,
            mtu=place.mtu,
            timeout=choice.timeout,
            clock=clock,
            cancel=cancel,
        )
        answers = run_checks(endpoints, avoid=avoid)
        wanted, verdicts = chosen, answers.verdicts
        if place.transport.has_ipv6 and chosen:
            progress("", "proof: the same over IPv6")
            ipv6_endpoints = {
                host: replace(endpoint, address=endpoint.address6) for host, endpoint in endpoints.items()
            }
            verdicts = _merge_ip_family_verdicts(verdicts, run_checks(ipv6_endpoints, avoid={}).verdicts)
        if answers.no_python and chosen:
            lacking = ", ".join(sorted(answers.no_python))
            progress("", f"no Python on {lacking}: checking these pairs with busybox")
            reduced = _select_busybox_checks(chosen, answers.no_python)
            # In the endpoints' namespaces, because engines confuse containers that had an address one after
            # the other (moby#52661).
            modes = {host: f"container:{name}" for host, name in container_names.items()}
            port = secrets.choice(busybox.ECHO_PORTS)
            containers = start_probes(modes, dict.fromkeys(hosts, place.busybox), port)
            measured = busybox.run_checks(
                writers, endpoints, reduced, containers=containers, port=port, mtu=place.mtu, cancel=cancel
            )
            wanted, verdicts = chosen | reduced, {**verdicts, **measured}
        traffic = stop_watching()
        tunnels = VxlanSnapshots(
            place, endpoints, namespaces_before, gather_namespaces(writers, place, cancel)
        )
    matrix = Matrix(
        place.network,
        hosts,
        tuple(
            _build_pair_result(ends, checks, verdicts.get(ends, {}), tunnels)
            for ends, checks in wanted.items()
        ),
        {host: tunnels.count_vxlan_packets(host) for host in hosts if place.has_vxlan},
        seconds=clock.monotonic() - started,
        checks=choice.overlay,
        between=BETWEEN_ANCHORS if on_anchors else "containers made for this proof",
        left_out=count_skipped_pairs(chosen, choice),
        without_perl=tuple(sorted(answers.no_python)),
        isolation=tuple(_collect_isolation_results(hosts, avoid, answers)),
        encryption=place.encryption.name if place.encryption and chosen else "",
        traffic=traffic,
    )
    duplicates = _find_duplicate_addresses(writers, endpoints, place.network, cancel) if matrix.red else {}
    context = DiagnosisContext(
        place.vteps, tunnels.fdb, tunnels.unknown, lost=answers.lost, down=tunnels.down, duplicates=duplicates
    )
    return ProofObservations(matrix, context)


def _find_duplicate_addresses(
    writers: Mapping[str, Writer], endpoints: Mapping[str, ProbeEndpoint], network: str, cancel: CancelFlag
) -> dict[str, str]:
    """Describe, by host, each tested container whose address a container on another host has, too."""
    by_host = run_parallel(writers, lambda host: list_attachments(writers[host].engine), cancel=cancel).values
    tested = {endpoint.address: endpoint for endpoint in endpoints.values()}
    return {
        own.host: f"{own.address} is the address of {own.name} on {own.host} and {other.container} on {host}"
        for host, attachments in by_host.items()
        for other in attachments
        if other.running and other.network_name == network
        if (own := tested.get(other.address)) and own.host != host
    }


def _merge_ip_family_verdicts(
    ipv4: Mapping[DirectedPair, dict[str, Verdict]], ipv6: Mapping[DirectedPair, dict[str, Verdict]]
) -> dict[DirectedPair, dict[str, Verdict]]:
    """Merge the IPv4 and IPv6 verdicts: a check passes only if it passes in both."""

    def merge_verdicts(ipv4_verdict: Verdict, ipv6_verdict: Verdict | None) -> Verdict:
        """Return the IPv4 verdict, unless it passed and the IPv6 check failed or is missing: then return a
        failure."""
        if not ipv4_verdict.ok or (ipv6_verdict and ipv6_verdict.ok):
            return ipv4_verdict
        return Verdict(False, f"IPv6: {ipv6_verdict.detail if ipv6_verdict else 'not measured'}")

    return {
        pair: {c: merge_verdicts(v, ipv6[pair].get(c)) for c, v in pair_verdicts.items()}
        for pair, pair_verdicts in ipv4.items()
    }


def _select_busybox_checks(
    chosen: Mapping[DirectedPair, tuple[str, ...]], hosts: frozenset[str]
) -> dict[DirectedPair, tuple[str, ...]]:
    """Return the ``chosen`` checks that work without Python, for each pair that includes one of ``hosts``,
    the hosts that lack Python. Raises `Refused` if no check remains."""
    possible = (*busybox.BUSYBOX_CHECKS, "vxlan")
    wanted = {
        ends: tuple(c for c in checks if c in possible) for ends, checks in chosen.items() if hosts & {*ends}
    }
    if not any(wanted.values()):
        raise Refused(
            f"the chosen checks need Python 3.8 or later, which is missing on {', '.join(sorted(hosts))}",
            hint=f"install it there, or choose from {', '.join(possible)}",
        )
    return wanted


def _build_pair_result(
    ends: DirectedPair, checks: tuple[str, ...], verdicts: Mapping[str, Verdict], tunnels: VxlanSnapshots
) -> PairResult:
    """Build the result for one (source, target) pair from its verdicts, adding the VXLAN check's if that was
    chosen."""
    vxlan = tunnels.judge_vxlan_check(ends) if "vxlan" in checks else None
    return PairResult(*ends, {**verdicts, **({"vxlan": vxlan} if vxlan else {})}, wanted=checks)


def _collect_isolation_results(
    hosts: Iterable[str], avoid: Iterable[str], answers: AgentResults
) -> Iterator[IsolationResult]:
    """Yield, for each host and each target that must be unreachable (``avoid``), whether the host's container
    reached it."""
    for host in hosts:
        reached = answers.reached.get(host, ())
        for target in avoid:
            # A host that was lost later may have reached something before.
            if host not in {*answers.lost, *answers.no_python} or target in reached:
                yield IsolationResult(host, target, target if target in reached else "")


def assign_checks_to_pairs(hosts: tuple[str, ...], choice: Choice) -> dict[DirectedPair, tuple[str, ...]]:
    """Return the checks that each (source, target) host pair has to pass. In a large fleet, each host runs
    the costly bulk TCP and MTU checks against only a few peers; see `list_heavy_check_peers`."""
    heavy_peers = {name: frozenset(list_heavy_check_peers(hosts, name)) for name in hosts}
    return {
        (a, b): tuple(c for c in choice.overlay if c not in HEAVY_CHECKS or b in heavy_peers[a])
        for a in hosts
        for b in hosts
        if a != b
    }


def count_skipped_pairs(wanted: Mapping[DirectedPair, tuple[str, ...]], choice: Choice) -> dict[str, int]:
    """Count, for each chosen check, the pairs that skip it."""
    counts = {c: sum(c not in checks for checks in wanted.values()) for c in choice.overlay}
    return {check: count for check, count in counts.items() if count}
