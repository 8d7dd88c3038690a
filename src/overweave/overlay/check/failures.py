"""Groups failed probes by what they have in common: a container, a host, or a pair of hosts. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from overweave.agent.measurements import DISCARD
from overweave.agent.records import (
    EGRESS,
    FORBIDDEN,
    MESH_PORT,
    NAMES,
    OF_SERVICES,
    PEERS,
    POLICY,
    PORTS,
    VIRTUAL_ADDRESS,
    Result,
)
from overweave.core.findings import Finding, Outage, Severity
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.overlay.layers import Layer, breaks, hosts_of, layer_of

FROM, TO, BOTH = "from", "to", "from and to"
FORWARDING = "kernel.forwarding"
"""Only a warning of doctor, because the overlay works without it."""
NO_BALANCER = "kernel.ipvs"
BELOW = {Layer.ROUTE, Layer.FIREWALL}
LAYERS = {
    PEERS: BELOW | {Layer.TUNNEL, Layer.CONTROL, Layer.DATA},
    POLICY: BELOW | {Layer.TUNNEL, Layer.CONTROL, Layer.DATA},
    NAMES: BELOW | {Layer.TUNNEL, Layer.CONTROL, Layer.NAMES},
}
"""Where the cause of a failure on the overlay can be."""
BETWEEN = PEERS, POLICY
"""The kinds whose probes need the packets of both ends."""
OF_HOLES = "routed.path", "routed.agent", "policy.differs"


@frozen
class Subject:
    """The probes in a ``direction`` of a container on a network, or of all containers of a host, on one
    network or on all."""

    direction: str
    host: str
    container: str = ""
    network: str = ""

    def __str__(self) -> str:
        everybody = f"all containers{f' of {self.network}' if self.network else ''} on {self.host}"
        who = f"{self.container} ({self.host})" if self.container else everybody
        return f"{self.direction} {who}"


@frozen
class Failure:
    """Probes of one check that failed together.

    ``subject`` is what none of the probes that passed has; None for those between two hosts. ``cause`` is the
    finding that probably explains them. ``last_hop`` says how far the first probe got, and ``differences``
    what its ends have unlike those that work.
    """

    check: str
    subject: Subject | None
    results: tuple[Result, ...]
    cause: Finding | None = None
    last_hop: str = ""
    differences: tuple[str, ...] = ()

    @property
    def hosts(self) -> tuple[str, ...]:
        """Those where the fault may be."""
        return (self.subject.host,) if self.subject else _hosts(self.results[0])

    @property
    def where(self) -> str:
        if self.subject:
            return str(self.subject)
        return f"between {' and '.join(self.hosts)}" if self.hosts[1:] else f"on {self.hosts[0]}"


def subjects(result: Result) -> Iterator[Subject]:
    """Yield what a failed probe may be blamed on.

    A hole or a service yields nothing: these are in the tables of a host, where most probes may still pass.
    """
    if result.check in (FORBIDDEN, *OF_SERVICES):
        return
    ends = {FROM: (result.source_host, result.source), TO: (result.target_host, result.target)}
    for direction in (FROM,) if result.kind == EGRESS else (FROM, TO) if result.source else (TO,):
        host, container = ends[direction]
        for way in (direction, *([BOTH] if result.kind in BETWEEN else [])):
            yield Subject(way, host, container, result.network)
            # What passes inside a host says nothing of its paths to the others.
            if result.kind in (EGRESS, PORTS) or result.source_host != result.target_host:
                yield from (Subject(way, host), Subject(way, host, "", result.network))


def failures(failed: Iterable[Result], passed: Iterable[Result]) -> list[Failure]:
    """A subject without a probe that passed takes its failed ones, the subject with most of them first. So a
    container is not blamed for having probed a broken one."""
    groups = grouped(((result.check, _job(result)), result) for result in sorted(failed, key=_holes_first))
    # A container that reaches only its own host's is still the one to blame.
    far = (r for r in passed if r.kind not in BETWEEN or r.source_host != r.target_host)
    works = {(_job(result), s) for result in far for s in subjects(result)} if groups else set()
    found = []
    for (check, job), results in groups.items():
        left = dict.fromkeys(results)
        blamed = grouped((s, r) for r in results for s in dict.fromkeys(subjects(r)) if (job, s) not in works)
        for subject in sorted(blamed, key=lambda s: (-len(blamed[s]), not s.container, s.direction == BOTH)):
            if taken := [result for result in blamed[subject] if result in left]:
                found.append(Failure(check, subject, tuple(taken)))
                for result in taken:
                    del left[result]
        by_hosts = grouped((_hosts(result), result) for result in left)
        found += (Failure(check, None, tuple(between)) for between in by_hosts.values())
    return found


def _holes_first(result: Result) -> tuple[bool, ...]:
    """Of these, a report should name those between containers, at a port that is in use."""
    if result.check != FORBIDDEN:
        return (True,)
    return False, result.port in (0, DISCARD), bool(result.protocol), not (result.network and result.source)


def _job(result: Result) -> tuple[str, str]:
    """Probes that do the same job are compared. A probe of peers passes as one check, and fails as two."""
    if result.kind == EGRESS:
        return result.kind, result.target
    is_apart = result.kind in (PORTS, POLICY) or result.check in OF_SERVICES
    return (result.check if is_apart else result.kind), ""


def _hosts(result: Result) -> tuple[str, ...]:
    if result.check == FORBIDDEN:
        # Only a container's host enforces the policy.
        ends = (result.source, result.source_host), (result.target, result.target_host)
        return tuple(sorted({host for container, host in ends if container and host}))
    is_local = result.kind == EGRESS or result.check in OF_SERVICES
    return tuple(sorted({result.source_host, *([] if is_local else [result.target_host])}))


def with_cause(failure: Failure, findings: Sequence[Finding]) -> Failure:
    """``findings`` are in the order of their rank. One that names a container of the failure comes first."""
    kind = failure.results[0].kind

    def fits(finding: Finding) -> bool:
        near = not finding.host or not set(hosts_of(finding)).isdisjoint(failure.hosts)
        layer, of_overlay = layer_of(finding.check), bool(breaks(finding) & (Outage.CONTROL | Outage.DATA))
        if failure.check == FORBIDDEN:
            return near and finding.check in OF_HOLES
        if finding.check == NO_BALANCER:
            return near and failure.check in (VIRTUAL_ADDRESS, MESH_PORT)
        if kind == POLICY and finding.check in OF_HOLES:
            return near
        if kind not in LAYERS:
            return near and (finding.check.startswith("kernel") or (layer in BELOW and not of_overlay))
        return near and layer in LAYERS[kind] and (layer not in BELOW or of_overlay)

    names = {word for r in failure.results for word in (r.source, r.target, r.address) if word}
    causes = [f for f in findings if (f.severity is Severity.ERROR or f.check == FORWARDING) and fits(f)]
    causes.sort(key=lambda finding: names.isdisjoint(finding.seen.replace(",", " ").split()))
    return replace(failure, cause=next(iter(causes), None))
