"""Proves every directed pair of hosts, between containers on the network."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain, islice

from overweave.checks.probing.verdict import Verdict
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, run_parallel, start_in_background
from overweave.core.protocols import Activity, Clock, Progress, Writer
from overweave.remote.facts.docker.attachments import list_attachments
from overweave.remote.facts.net.namespaces import Namespace

from . import busybox, probes
from .agent_jobs import CheckJob, compute_agent_lifetime, run_checks
from .agents import AgentResults, DirectedPair, ProbeEndpoint
from .choice import Choice
from .cleartext_capture import capture_cleartext
from .matrix import (
    BETWEEN_ANCHORS,
    HEAVY_CHECKS,
    EncryptionTraffic,
    IsolationResult,
    Matrix,
    PairResult,
    list_heavy_check_peers,
)
from .proof_target import ProofTarget
from .signs import DiagnosisContext
from .vxlan_state import VxlanSnapshots, gather_namespaces

NO_ADDRESS6 = "100::"
"""Stands for a container's missing IPv6 address. Nobody has it (RFC 6666), so the checks fail."""


@frozen
class ProofObservations:
    """A connectivity test's results, with the observations needed to diagnose failures, such as FDB
    entries."""

    matrix: Matrix
    context: DiagnosisContext


def prove(
    writers: Mapping[str, Writer],
    places: Sequence[ProofTarget],
    choice: Choice,
    *,
    clock: Clock,
    cancel: CancelFlag,
    progress: Progress,
) -> list[ProofObservations]:
    """Test connectivity between containers on every pair of hosts, on each of the networks ``places``. All
    must be encrypted like the first. Failed checks are returned, not raised.

    The checks run between the idle anchor containers that Overweave keeps on the network. If a host has none,
    or the choice is ``fresh``, each host gets a probe container, which is always removed. Raises if one can't
    start.
    """
    started, pair_count = clock.monotonic(), len(writers) * (len(writers) - 1)
    with contextlib.ExitStack() as stack:
        proofs = [_NetworkProof(writers, place, choice, stack, cancel, progress) for place in places]
        namespaces = start_in_background(lambda: gather_namespaces(writers, places, cancel))
        jobs = [proof.plan_jobs() for proof in proofs]
        if pair_count:
            where = f" on each of {len(places)} networks" if places[1:] else ""
            progress("", Activity(f"proof: {pair_count} directed pairs{where}"))
        before = namespaces()
        stop_watching = stack.enter_context(
            capture_cleartext(
                writers,
                places[0].encryption if pair_count else None,
                _collect_vnis(places, before),
                seconds=compute_agent_lifetime(choice.timeout, len(writers), sum(map(len, jobs))),
                clock=clock,
                cancel=cancel,
            )
        )
        answers = iter(
            run_checks(writers, [*chain(*jobs)], timeout=choice.timeout, clock=clock, cancel=cancel)
        )
        for proof, own_jobs in zip(proofs, jobs, strict=True):
            proof.collect_verdicts(*islice(answers, len(own_jobs)))
        traffic, after = stop_watching(), gather_namespaces(writers, places, cancel)
    seconds = clock.monotonic() - started
    return [
        proof.conclude(old, new, traffic, seconds)
        for proof, old, new in zip(proofs, before, after, strict=True)
    ]


def _collect_vnis(places: Sequence[ProofTarget], namespaces: Sequence[Mapping[str, Namespace]]) -> set[int]:
    """Return the networks' VNIs: those that the engine tells, and those of their VXLAN devices."""
    devices = (link for by_host in namespaces for space in by_host.values() for link in space.vxlans())
    return {vni for place in places for vni in place.vnis} | {link.vni for link in devices}


class _NetworkProof:
    """One network's part of a proof. Its probe containers are removed when ``stack`` closes."""

    def __init__(
        self,
        writers: Mapping[str, Writer],
        place: ProofTarget,
        choice: Choice,
        stack: contextlib.ExitStack,
        cancel: CancelFlag,
        progress: Progress,
    ) -> None:
        if not place.has_vxlan:
            choice = replace(choice, names=tuple(name for name in choice.names if name != "vxlan"))
        self._writers, self._place, self._choice = writers, place, choice
        self._stack, self._cancel, self._progress = stack, cancel, progress
        self._chosen = self._wanted = assign_checks_to_pairs(tuple(writers), choice)
        self._avoid = place.avoid if choice.isolation else {}
        self._on_anchors = not choice.fresh and place.anchors.keys() == writers.keys()
        self._containers = place.anchors
        if not self._on_anchors:
            progress("", Activity(f"proof: a probe container on each of {len(writers)} hosts"))
            self._containers = self._start_probes(dict.fromkeys(writers, place.network), place.images)

    def _start_probes(
        self, modes: Mapping[str, str], images: Mapping[str, str], port: int = 0
    ) -> Mapping[str, str]:
        """Start a probe container on each host, and return their names. ``modes`` are Docker network modes
        by host; with a ``port``, the containers run an echo server."""
        return self._stack.enter_context(
            probes.run_probe_containers(self._writers, modes, images=images, port=port, cancel=self._cancel)
        )

    def plan_jobs(self) -> list[CheckJob]:
        """Inspect the containers, and return the job for IPv4, and that for IPv6 if the network has it."""
        place = self._place

        def find_endpoint(host: str) -> ProbeEndpoint:
            return probes.find_endpoint(
                self._writers[host].engine, host, self._containers[host], place.network
            )

        self._endpoints = run_parallel(self._writers, find_endpoint, cancel=self._cancel).all()
        jobs = [CheckJob(self._endpoints, self._chosen, place.mtu, self._avoid)]
        if place.transport.has_ipv6 and self._chosen:
            ipv6 = {
                host: replace(end, address=end.address6 or NO_ADDRESS6)
                for host, end in self._endpoints.items()
            }
            jobs.append(CheckJob(ipv6, self._chosen, place.mtu))
        return jobs

    def collect_verdicts(self, answers: AgentResults, ipv6: AgentResults | None = None) -> None:
        """Take the results of the jobs, and check the pairs of hosts without Python with busybox."""
        self._answers = answers
        self._verdicts = (
            _merge_ip_family_verdicts(answers.verdicts, ipv6.verdicts) if ipv6 else answers.verdicts
        )
        if not (answers.no_python and self._chosen):
            return
        self._progress(
            "", f"no Python on {', '.join(sorted(answers.no_python))}: checking these pairs with busybox"
        )
        reduced = _select_busybox_checks(self._chosen, answers.no_python)
        # In the endpoints' namespaces, because engines confuse containers that had an address one after the
        # other (moby#52661).
        modes = {host: f"container:{name}" for host, name in self._containers.items()}
        port = secrets.choice(busybox.ECHO_PORTS)
        containers = self._start_probes(modes, dict.fromkeys(modes, self._place.busybox), port)
        measured = busybox.run_checks(
            self._writers,
            self._endpoints,
            reduced,
            containers=containers,
            port=port,
            mtu=self._place.mtu,
            cancel=self._cancel,
        )
        self._wanted, self._verdicts = self._chosen | reduced, {**self._verdicts, **measured}

    def conclude(
        self,
        before: Mapping[str, Namespace],
        after: Mapping[str, Namespace],
        traffic: Mapping[str, EncryptionTraffic],
        seconds: float,
    ) -> ProofObservations:
        """Return the network's results. ``before`` and ``after`` are its namespaces around the checks."""
        place, hosts, answers = self._place, tuple(self._writers), self._answers
        tunnels = VxlanSnapshots(place, self._endpoints, before, after)
        pairs = tuple(
            _build_pair_result(ends, checks, self._verdicts.get(ends, {}), tunnels)
            for ends, checks in self._wanted.items()
        )
        unseen = {pair.source for pair in pairs if pair.wanted != self._wanted[pair.source, pair.target]}
        matrix = Matrix(
            place.network,
            hosts,
            pairs,
            {
                host: tunnels.count_vxlan_packets(host)
                for host in hosts
                if place.has_vxlan and host not in unseen
            },
            unseen={host: place.versions.get(host, "") for host in hosts if host in unseen},
            seconds=seconds,
            checks=self._choice.overlay,
            between=BETWEEN_ANCHORS if self._on_anchors else "containers made for this proof",
            left_out=count_skipped_pairs(self._chosen, self._choice),
            without_perl=tuple(sorted(answers.no_python)),
            isolation=tuple(_collect_isolation_results(hosts, self._avoid, answers)),
            encryption=place.encryption.name if place.encryption and self._chosen else "",
            traffic=traffic,
        )
        duplicates = (
            _find_duplicate_addresses(self._writers, self._endpoints, place.network, self._cancel)
            if matrix.red
            else {}
        )
        context = DiagnosisContext(
            place.vteps,
            tunnels.fdb,
            tunnels.unknown,
            lost=answers.lost,
            down=tunnels.down,
            duplicates=duplicates,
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
    chosen. A pair whose packets pass is excused from that check if it can't be made."""
    by_packets = PairResult(*ends, verdicts, wanted=tuple(check for check in checks if check != "vxlan"))
    if "vxlan" not in checks or (by_packets.green and tunnels.is_unseen(ends[0])):
        return by_packets
    vxlan = tunnels.judge_vxlan_check(ends, do_packets_pass=by_packets.green)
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
