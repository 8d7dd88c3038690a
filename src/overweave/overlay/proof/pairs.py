"""Proves every directed pair of hosts, between containers on the network."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel, each, meanwhile
from overweave.core.protocols import Clock, Progress, Writer

from . import agents, busybox, probes
from .agents import Answers, Directed, ProbeEndpoint
from .choice import Choice
from .matrix import ANCHORS, HEAVY, Isolation, Matrix, Pair, Verdict, neighbours
from .place import Place
from .signs import Context
from .tunnels import Tunnels, gather_namespaces
from .watch import watching


@frozen
class Observed:
    """A proof's verdicts, and what else it saw that a diagnosis needs."""

    matrix: Matrix
    context: Context


def prove(
    writers: Mapping[str, Writer],
    place: Place,
    choice: Choice,
    *,
    clock: Clock,
    cancel: Cancel,
    progress: Progress,
) -> Observed:
    """Make the chosen checks of the overlay. A red pair raises nothing: it is in the matrix.

    The checks are made between the containers that Overweave keeps on the network. If a host has none, or the
    choice is ``fresh``, each host gets a probe container, which is always removed. Raises if one can't
    start.
    """
    started = clock.monotonic()
    hosts = tuple(writers)
    if not place.has_vxlan:
        choice = replace(choice, names=tuple(name for name in choice.names if name != "vxlan"))
    chosen = wanted_checks(hosts, choice)
    avoid = place.avoid if choice.isolation else {}
    on_anchors = not choice.fresh and place.anchors.keys() == writers.keys()
    with contextlib.ExitStack() as stack:

        def start_probes(
            modes: Mapping[str, str], images: Mapping[str, str], port: int = 0
        ) -> Mapping[str, str]:
            return stack.enter_context(
                probes.running_probes(writers, modes, images=images, port=port, cancel=cancel)
            )

        def find_endpoint(host: str) -> ProbeEndpoint:
            return probes.find_endpoint(writers[host].engine, host, names[host], place.network)

        if not on_anchors:
            progress("", f"proof: a probe container on each of {len(hosts)} hosts")
        names = (
            place.anchors if on_anchors else start_probes(dict.fromkeys(hosts, place.network), place.images)
        )
        namespaces = meanwhile(lambda: gather_namespaces(writers, place, cancel))
        endpoints = each(hosts, find_endpoint, cancel=cancel).all()
        if chosen:
            progress("", f"proof: {len(chosen)} directed pairs")
        before = namespaces()
        stop_watching = stack.enter_context(
            watching(
                writers,
                place.encryption if chosen else None,
                {link.vni for namespace in before.values() for link in namespace.vxlans()},
                seconds=agents.lifetime(choice.timeout, len(hosts)),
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
            of_ipv6 = {host: replace(at, address=at.address6) for host, at in endpoints.items()}
            verdicts = _both_families(verdicts, run_checks(of_ipv6, avoid={}).verdicts)
        if answers.no_python and chosen:
            lacking = ", ".join(sorted(answers.no_python))
            progress("", f"no Python on {lacking}: checking these pairs with busybox")
            reduced = _without_python(chosen, answers.no_python)
            # In the endpoints' namespaces, because engines confuse containers that had an address one after
            # the other (moby#52661).
            modes = {host: f"container:{name}" for host, name in names.items()}
            port = secrets.choice(busybox.PORTS)
            containers = start_probes(modes, dict.fromkeys(hosts, place.busybox), port)
            measured = busybox.run_checks(
                writers, endpoints, reduced, containers=containers, port=port, mtu=place.mtu, cancel=cancel
            )
            wanted, verdicts = chosen | reduced, {**verdicts, **measured}
        traffic = stop_watching()
        tunnels = Tunnels(place, endpoints, before, gather_namespaces(writers, place, cancel))
    matrix = Matrix(
        place.network,
        hosts,
        tuple(_pair(ends, checks, verdicts.get(ends, {}), tunnels) for ends, checks in wanted.items()),
        {host: tunnels.evidence(host) for host in hosts if place.has_vxlan},
        seconds=clock.monotonic() - started,
        checks=choice.overlay,
        between=ANCHORS if on_anchors else "containers made for this proof",
        left_out=left_out(chosen, choice),
        without_perl=tuple(sorted(answers.no_python)),
        isolation=tuple(_isolation_results(hosts, avoid, answers)),
        encryption=place.encryption.name if place.encryption and chosen else "",
        traffic=traffic,
    )
    context = Context(place.vteps, tunnels.fdb, tunnels.unknown, lost=answers.lost, down=tunnels.down)
    return Observed(matrix, context)


def _both_families(
    ipv4: Mapping[Directed, dict[str, Verdict]], ipv6: Mapping[Directed, dict[str, Verdict]]
) -> dict[Directed, dict[str, Verdict]]:
    """A check passes only if it does in both."""

    def both(first: Verdict, second: Verdict | None) -> Verdict:
        if not first.ok or (second and second.ok):
            return first
        return Verdict(False, f"IPv6: {second.detail if second else 'not measured'}")

    return {pair: {c: both(v, ipv6[pair].get(c)) for c, v in its.items()} for pair, its in ipv4.items()}


def _without_python(
    chosen: Mapping[Directed, tuple[str, ...]], hosts: frozenset[str]
) -> dict[Directed, tuple[str, ...]]:
    """The checks that are left for the pairs of these hosts. Raises `Refused` if there is none."""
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


def _pair(ends: Directed, checks: tuple[str, ...], verdicts: Mapping[str, Verdict], tunnels: Tunnels) -> Pair:
    vxlan = tunnels.verdict(ends) if "vxlan" in checks else None
    return Pair(*ends, {**verdicts, **({"vxlan": vxlan} if vxlan else {})}, wanted=checks)


def _isolation_results(hosts: Iterable[str], avoid: Iterable[str], answers: Answers) -> Iterator[Isolation]:
    for host in hosts:
        reached = answers.reached.get(host, ())
        for target in avoid:
            # A host that was lost later may have reached something before.
            if host not in {*answers.lost, *answers.no_python} or target in reached:
                yield Isolation(host, target, target if target in reached else "")


def wanted_checks(hosts: tuple[str, ...], choice: Choice) -> dict[Directed, tuple[str, ...]]:
    """Which checks each directed pair is to pass: in a large fleet, the heavy ones go round a ring."""
    near = {name: frozenset(neighbours(hosts, name)) for name in hosts}
    return {
        (a, b): tuple(c for c in choice.overlay if c not in HEAVY or b in near[a])
        for a in hosts
        for b in hosts
        if a != b
    }


def left_out(wanted: Mapping[Directed, tuple[str, ...]], choice: Choice) -> dict[str, int]:
    counts = {c: sum(c not in checks for checks in wanted.values()) for c in choice.overlay}
    return {check: count for check, count in counts.items() if count}
