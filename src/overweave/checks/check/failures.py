"""Groups failed probes by what they have in common: a container, a host, or a pair of hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from overweave.agent.check.measurements import DISCARD_PORT
from overweave.agent.model.host_health import LOST_DATA, WRITERS
from overweave.agent.model.records import (
    CONNTRACK_FULL,
    EGRESS,
    FORBIDDEN,
    ISOLATED,
    MESH_PORT,
    NAMES,
    PEERS,
    POLICY,
    PORTS,
    SERVICE_CHECKS,
    VACANT_CALL,
    VIRTUAL_ADDRESS,
    Result,
)
from overweave.core.findings import Finding, Outage, Severity
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.wording import join_first_items
from overweave.fleet.layers import Layer, get_caused_outages, get_check_layer, list_finding_hosts

from .causes.places import LAYER_BY_CAUSE

FROM, TO, BOTH = "from", "to", "from and to"
IPVS_CHECK = "kernel.ipvs"
UNDERLAY_LAYERS = {Layer.ROUTE, Layer.FIREWALL}
CAUSE_LAYERS = {
    PEERS: UNDERLAY_LAYERS | {Layer.TUNNEL, Layer.CONTROL, Layer.DATA},
    POLICY: UNDERLAY_LAYERS | {Layer.TUNNEL, Layer.CONTROL, Layer.DATA},
    NAMES: UNDERLAY_LAYERS | {Layer.TUNNEL, Layer.CONTROL, Layer.NAMES},
}
"""Where the cause of a failure on the overlay can be."""
PEER_OUTAGES = Outage.HOST | Outage.PATH | Outage.DATA | Outage.MEMBER
EXPLAINING_OUTAGES = {
    **dict.fromkeys((PEERS, POLICY), PEER_OUTAGES),
    NAMES: Outage.HOST | Outage.PATH | Outage.CONTROL | Outage.MEMBER,
    **dict.fromkeys((EGRESS, PORTS), Outage.FORWARDING),
}
"""A finding that causes such an outage explains the failures of a kind, whatever its layer is."""
TWO_WAY_KINDS = PEERS, POLICY
"""The kinds whose probes need the packets of both ends."""
POLICY_HOLE_CHECKS = "routed.path", "routed.agent", "policy.differs"


@frozen
class FailureSubject:
    """The container or host that a group of failed probes is blamed on.

    - ``direction``: whether the probes go from it, to it, or both.
    - ``container``: the blamed container; empty for all containers of the host.
    - ``network``: the affected network; empty for all networks.
    """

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
    """A group of probes of one check that failed together.

    - ``subject``: the container or host that these probes share and no passed probe has; None for failures
      between two hosts.
    - ``cause``: the finding that probably explains the failures; None if there is none.
    - ``errors``: without a cause, the errors of its hosts. The cause is unknown only if there are none.
    - ``last_hop``: how far the first probe got.
    - ``differences``: how the first probe's source and target differ from working ones.
    """

    check: str
    subject: FailureSubject | None
    results: tuple[Result, ...]
    cause: Finding | None = None
    last_hop: str = ""
    differences: tuple[str, ...] = ()
    errors: tuple[Finding, ...] = ()

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts where the fault may be."""
        return (self.subject.host,) if self.subject else _list_suspect_hosts(self.results[0])

    @property
    def where(self) -> str:
        """The failure's subject or hosts, as a phrase for reports."""
        if self.subject:
            return str(self.subject)
        return f"between {' and '.join(self.hosts)}" if self.hosts[1:] else f"on {self.hosts[0]}"


def iter_blame_subjects(result: Result) -> Iterator[FailureSubject]:
    """Yield the containers and hosts that may be to blame if this probe fails.

    Nothing is yielded for probes of forbidden traffic or of Swarm services. These fail because of entries
    in a host's kernel tables, while most other probes of that host may still pass.
    """
    if result.check in (FORBIDDEN, ISOLATED, *SERVICE_CHECKS):
        return
    ends = {FROM: (result.source_host, result.source), TO: (result.target_host, result.target)}
    for direction in (FROM,) if result.kind == EGRESS else (FROM, TO) if result.source else (TO,):
        host, container = ends[direction]
        for blamed_direction in (direction, *([BOTH] if result.kind in TWO_WAY_KINDS else [])):
            yield FailureSubject(blamed_direction, host, container, result.network)
            # What passes inside a host says nothing of its paths to the others.
            if result.kind in (EGRESS, PORTS) or result.source_host != result.target_host:
                yield from (
                    FailureSubject(blamed_direction, host),
                    FailureSubject(blamed_direction, host, "", result.network),
                )


def group_failures(failed: Iterable[Result], passed: Iterable[Result]) -> list[Failure]:
    """Group failed probes by the container or host that is to blame.

    A container or host is blamed only if none of its comparable probes passed. Each probe goes to the
    candidate with the most failures, so that a container is not blamed for having probed a broken one. The
    remaining probes are grouped by the hosts involved.
    """
    groups = group_by_key(
        ((result.check, _classify_probe(result)), result) for result in sorted(failed, key=_rank_holes_first)
    )
    # A container that reaches only its own host's is still the one to blame.
    relevant_passes = (r for r in passed if r.kind not in TWO_WAY_KINDS or r.source_host != r.target_host)
    working_subjects = (
        {(_classify_probe(result), s) for result in relevant_passes for s in iter_blame_subjects(result)}
        if groups
        else set()
    )
    found = []
    for (check, purpose), results in groups.items():
        unassigned = dict.fromkeys(results)
        blamed = group_by_key(
            (s, r)
            for r in results
            for s in dict.fromkeys(iter_blame_subjects(r))
            if (purpose, s) not in working_subjects
        )
        for subject in sorted(blamed, key=lambda s: (-len(blamed[s]), not s.container, s.direction == BOTH)):
            if taken := [result for result in blamed[subject] if result in unassigned]:
                found.append(Failure(check, subject, tuple(taken)))
                for result in taken:
                    del unassigned[result]
        by_hosts = group_by_key((_list_suspect_hosts(result), result) for result in unassigned)
        found += (Failure(check, None, tuple(between)) for between in by_hosts.values())
    return found


def _rank_holes_first(result: Result) -> tuple[bool, ...]:
    """Return a sort key that puts first the probes that got through although the policy forbids them. The
    best examples for a report lead: between containers, at a port that is in use."""
    if result.check != FORBIDDEN:
        return (True,)
    return (
        False,
        result.port in (0, DISCARD_PORT),
        bool(result.protocol),
        not (result.network and result.source),
    )


def _classify_probe(result: Result) -> tuple[str, str]:
    """Return a key that groups probes with the same purpose, so that failed and passed ones can be compared.
    The check's name won't do: container-to-container probes pass under one name, and fail under two."""
    if result.kind == EGRESS:
        return result.kind, result.target
    is_apart = result.kind in (PORTS, POLICY) or result.check in SERVICE_CHECKS
    return (result.check if is_apart else result.kind), ""


def _list_suspect_hosts(result: Result) -> tuple[str, ...]:
    """Return the hosts on which the cause of a failed probe may lie."""
    if result.check == FORBIDDEN:
        # Only a container's host enforces the policy.
        ends = (result.source, result.source_host), (result.target, result.target_host)
        return tuple(sorted({host for container, host in ends if container and host}))
    is_local = result.kind == EGRESS or result.check in SERVICE_CHECKS
    return tuple(sorted({result.source_host, *([] if is_local else [result.target_host])}))


def attach_likely_cause(failure: Failure, findings: Sequence[Finding]) -> Failure:
    """Return the failure with the finding that most probably explains it. ``findings`` are ordered by rank,
    but one that names a container of the failure is preferred.

    A cause that was found on the probe's path stays, unless a finding in the same layer of that host has a
    fix.
    """
    kind = failure.results[0].kind

    def can_explain_failure(finding: Finding) -> bool:
        """Return whether a finding concerns the failure's hosts, and a network layer that could cause the
        failure."""
        concerns_hosts = not finding.host or not set(list_finding_hosts(finding)).isdisjoint(failure.hosts)
        layer, breaks_overlay = (
            get_check_layer(finding.check),
            bool(get_caused_outages(finding) & (Outage.CONTROL | Outage.DATA)),
        )
        if finding.check in (VACANT_CALL, WRITERS, LOST_DATA):
            return False
        if failure.check in (FORBIDDEN, ISOLATED):
            return concerns_hosts and finding.check in POLICY_HOLE_CHECKS
        if finding.check == IPVS_CHECK:
            return concerns_hosts and failure.check in (VIRTUAL_ADDRESS, MESH_PORT)
        if finding.check == CONNTRACK_FULL or (kind == POLICY and finding.check in POLICY_HOLE_CHECKS):
            return concerns_hosts
        if _declares_cause(finding, kind):
            return concerns_hosts
        if kind not in CAUSE_LAYERS:
            return (
                concerns_hosts
                and not breaks_overlay
                and (finding.check.startswith("kernel") or layer in UNDERLAY_LAYERS)
            )
        return (
            concerns_hosts
            and layer in CAUSE_LAYERS[kind]
            and (layer not in UNDERLAY_LAYERS or breaks_overlay)
        )

    names = {word for r in failure.results for word in (r.source, r.target, r.address) if word}
    causes = [f for f in findings if f.severity is Severity.ERROR and can_explain_failure(f)]
    causes.sort(key=lambda finding: names.isdisjoint(finding.seen.replace(",", " ").split()))
    if traced := failure.cause:
        location = traced.host, LAYER_BY_CAUSE[traced.check]
        causes = [
            f
            for f in causes
            if f.fix and (f.host, get_check_layer(f.check)) == location and not f.check.startswith("proof.")
        ]
    cause = next(iter(causes), traced)
    return replace(failure, cause=cause, errors=() if cause else list_host_errors(failure.hosts, findings))


def _declares_cause(finding: Finding, kind: str) -> bool:
    return bool(get_caused_outages(finding) & EXPLAINING_OUTAGES.get(kind, Outage(0)))


def list_host_errors(hosts: Collection[str], findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Return the errors of these hosts and of the whole fleet, except for the proof's guesses."""
    return tuple(
        finding
        for finding in findings
        if finding.severity is Severity.ERROR
        and not finding.check.startswith("proof.")
        and (not finding.host or not set(list_finding_hosts(finding)).isdisjoint(hosts))
    )


def advise_fixing_first(errors: Iterable[Finding]) -> str:
    """Return the advice for a failure that one of these errors may cause."""
    names = dict.fromkeys(f"{error.check} on {error.where or 'all hosts'}" for error in errors)
    return f"it may follow from {join_first_items(list(names), 3)}: fix that first"
