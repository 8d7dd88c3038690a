"""The result of a proof: a verdict for every check of every directed pair. Pure.

There are two planes: the overlay between containers, and the underlay between their hosts. A pair's cell says
which of them fails.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum
from functools import cached_property

from overweave.agent.model.records import ACCEPTED, FAILED, PASSED
from overweave.checks.probing.verdict import Verdict
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line

OVERLAY_CHECKS = ("dns", "icmp", "udp", "connect", "tcp", "mtu", "vxlan")
"""Checks of the overlay, in the order of reports. ``udp`` is seen by the receiver, so it tests one direction
only. ``connect`` opens a TCP connection, ``tcp`` sends 1 MiB. ``mtu`` sends a packet of the largest size
with DF. ``vxlan``: packets went through the device, and no FDB entry leads them astray."""
HEAVY_CHECKS = ("tcp", "mtu")
"""With more than `MAX_FULL_MESH_HOSTS` hosts, each host makes these checks only with its next
`RING_PEER_COUNT` hosts."""
MAX_FULL_MESH_HOSTS, RING_PEER_COUNT = 32, 10
UNDERLAY_CHECKS = ("icmp", "mtu", "udp-4789", "tcp-7946", "udp-7946")
"""Checks of the underlay. ``udp-4789`` is a real VXLAN frame of the largest size, seen by the receiver. It
has that name also where a swarm uses another port."""
ESP, WIREGUARD = "ESP", "WireGuard"
"""What may encrypt an overlay's packets between the hosts."""
SLOW_FACTOR, SLOW_MILLISECONDS, SLOW_LOSS = 5.0, 10.0, 0.05
BETWEEN_ANCHORS = "containers that stand on the network"
"""`Matrix.between` of a proof between the anchors, as JSON reports have it."""
UNMEASURED = "unmeasured"
EGRESS_STATES = FAILED, PASSED, ACCEPTED, UNMEASURED


class PairState(StrEnum):
    """The overall result of the connectivity test from one host to another, such as ok, slow or one way."""

    OK = "ok"
    SLOW = "slow"
    ONE_WAY = "one way"
    UNDERLAY = "underlay fails"
    OVERLAY = "overlay alone fails"
    FAILS = "fails"
    """The overlay fails; the underlay was not measured."""
    UNMEASURED = "not measured"


@frozen
class PairResult:
    """The results of the checks from the container on one host to the container on another.

    - ``checks``: the verdicts on the overlay, by name of the check.
    - ``underlay``: the verdicts between the hosts themselves; empty if they were not measured.
    - ``wanted``: the names of the chosen overlay checks. A chosen check without a verdict has failed.
    """

    source: str
    target: str
    checks: Mapping[str, Verdict]
    underlay: Mapping[str, Verdict] = field(default_factory=dict)
    wanted: tuple[str, ...] = OVERLAY_CHECKS

    @property
    def green(self) -> bool:
        """Whether at least one check was chosen, and all chosen checks passed."""
        return bool(self.wanted) and not self.failed

    @property
    def failed(self) -> tuple[str, ...]:
        """The names of the chosen overlay checks that failed or have no verdict."""
        return tuple(c for c in self.wanted if c not in self.checks or not self.checks[c].ok)

    @property
    def is_unmeasured(self) -> bool:
        """Whether none of the chosen checks has a verdict. The ``vxlan`` check sends no packets, so it
        counts only if no other check was chosen."""
        measuring = set(self.wanted) - {"vxlan"}
        return not (measuring & self.checks.keys() if measuring else self.checks)

    @property
    def underlay_failed(self) -> tuple[str, ...]:
        """The names of the underlay checks that failed."""
        return tuple(c for c in UNDERLAY_CHECKS if c in self.underlay and not self.underlay[c].ok)

    @property
    def milliseconds(self) -> float | None:
        """The round-trip time of pings on the overlay, if it was measured."""
        icmp = self.checks.get("icmp")
        return icmp.milliseconds if icmp else None


@frozen
class VxlanEvidence:
    """The packets that a host's VXLAN device sent and received while the checks ran. ``vtep`` is the host's
    own address."""

    vni: int
    vtep: str
    sent: int
    received: int


@frozen
class Cause:
    """A diagnosed reason why pairs of hosts fail the connectivity test, with its fix.

    - ``rule``: the name of the diagnosis rule, one of those in `rules`.
    - ``where``: the affected host, pair or group.
    - ``seen``: a description of what was observed.
    - ``issues``: public reports of the same fault.
    - ``pairs``: the (source, target) pairs of hosts that the cause explains.
    - ``check``: the name of a lower layer's finding that explains these pairs; empty if there is none.
    - ``host``: if ``check`` is set, the host that has that fault.
    - ``effects``: if ``check`` is set, the symptoms that the pairs show.
    """

    rule: str
    where: str
    seen: str
    fix: str
    issues: tuple[str, ...] = ()
    pairs: tuple[tuple[str, str], ...] = ()
    check: str = ""
    host: str = ""
    effects: tuple[str, ...] = ()

    @property
    def place(self) -> str:
        """The host, pair or group to which the fix applies."""
        return self.host or self.where

    @property
    def summary(self) -> str:
        """One line with the fault's location, its symptom, any upstream issues, and the fix."""
        issue_list = f" ({', '.join(self.issues)})" if self.issues else ""
        return f"{self.place}: {self.seen}{issue_list}: {self.fix}"


@frozen
class IsolationResult:
    """The result of an attempt to reach a target that must be unreachable.

    - ``source``: the host on which the attempt was made.
    - ``target``: a container of another network, or a host outside an internal network.
    - ``reached``: what answered; empty if nothing did.
    """

    source: str
    target: str
    reached: str


@frozen
class OutsideReachResult:
    """The result of an attempt to reach a target outside a macvlan or ipvlan network, such as a host's own
    address. An unreachable target fails the test only if ``wanted`` is set."""

    source: str
    target: str
    reached: bool
    wanted: bool


@frozen
class EgressResult:
    """The result of an outbound probe from a container to a target outside the overlay.

    - ``source``: the container's host.
    - ``state``: the outcome, one of `EGRESS_STATES`.
    - ``detail``: the reason if the probe has not passed.
    """

    source: str
    target: str
    state: str
    detail: str = ""

    @property
    def failed(self) -> bool:
        return self.state == FAILED


@frozen
class EncryptionTraffic:
    """The counts of unencrypted and encrypted packets that a host sent to the others while an encrypted
    overlay was tested.

    - ``clear``: the number of unencrypted packets, which others on the path can read.
    - ``seen``: descriptions of the first unencrypted packets.
    - ``problem``: the reason why the counts prove nothing; empty if they are valid.
    """

    clear: int = 0
    encrypted: int = 0
    seen: tuple[str, ...] = ()
    problem: str = ""

    @property
    def wrong(self) -> str:
        """The reason why the host fails the encryption check: unencrypted packets, a failed capture, or no
        encrypted packet at all. Empty if it passes."""
        if self.clear:
            example = f", such as {self.seen[0]}" if self.seen else ""
            return f"{self.clear} packet{'s' if self.clear != 1 else ''} in clear{example}"
        return self.problem or ("" if self.encrypted else "no encrypted packet left it: nothing is proven")


@frozen
class Matrix:
    """The result of one network's connectivity test: the verdicts of all directed pairs of hosts, and the
    causes of failures.

    - ``evidence``: by host, the packets that its VXLAN device sent and received during the test.
    - ``between``: a description of the containers between which the checks ran.
    - ``left_out``: for each check, the number of pairs that a large fleet skips on purpose.
    - ``isolation``: the attempts to reach targets that must be unreachable.
    - ``without_perl``: the hosts without Python. Their pairs were checked with busybox, which lacks some
      checks.
    - ``outside``: the attempts to reach something beyond the network.
    - ``encryption``: the name of the protocol that encrypts the packets between the hosts; empty if the
      overlay is not supposed to be encrypted, or if that was not to be checked.
    - ``traffic``: by host, the unencrypted and encrypted packets that it sent during the test.
    - ``closed``: the drained and paused swarm nodes, with their availability. They are not among the
      ``hosts``.
    - ``egress``: the results of outbound probes, which only a deployment makes.
    - ``vxlan_port``: the UDP port at which the underlay (the hosts' own network) was tested.
    - ``unseen``: the hosts whose packets pass, but on which the network's namespace was not found, each with
      its version of Docker. Their pairs lack the check ``vxlan``.
    """

    network: str
    hosts: tuple[str, ...]
    pairs: tuple[PairResult, ...]
    evidence: Mapping[str, VxlanEvidence]
    seconds: float = 0.0
    causes: tuple[Cause, ...] = ()
    checks: tuple[str, ...] = OVERLAY_CHECKS
    between: str = ""
    left_out: Mapping[str, int] = field(default_factory=dict)
    isolation: tuple[IsolationResult, ...] = ()
    without_perl: tuple[str, ...] = ()
    outside: tuple[OutsideReachResult, ...] = ()
    encryption: str = ""
    traffic: Mapping[str, EncryptionTraffic] = field(default_factory=dict)
    closed: Mapping[str, str] = field(default_factory=dict)
    egress: tuple[EgressResult, ...] = ()
    vxlan_port: int | None = None
    unseen: Mapping[str, str] = field(default_factory=dict)

    def check_title(self, check: str) -> str:
        """Return a check's display name. The VXLAN check is always called ``udp-4789`` in options and
        reports, but is displayed with the port in use."""
        return f"udp-{self.vxlan_port}" if check == "udp-4789" and self.vxlan_port else check

    @property
    def green(self) -> bool:
        """Whether the connectivity test passed: at least one host pair was checked, and nothing `failed`."""
        return any(pair.wanted for pair in self.pairs) and not self.failed

    @property
    def cut_off_hosts(self) -> set[str]:
        """The hosts that exchange no packets with the largest group of those that reach each other. There are
        none if two groups are equally large."""
        groups = {host: {host} for host in self.hosts}
        for pair in self.pairs:
            answers = [pair.checks[check].ok for check in ("icmp", "connect") if check in pair.checks]
            if (any(answers) or not answers) and pair.target not in groups[pair.source]:
                joined = groups[pair.source] | groups[pair.target]
                groups |= dict.fromkeys(joined, joined)
        largest = max(groups.values(), key=len, default=set[str]())
        others = groups.keys() - largest
        return set() if any(len(groups[host]) == len(largest) for host in others) else others

    @property
    def failed(self) -> bool:
        """Whether a host pair failed or was not measured, a required target was unreachable, a forbidden
        one was reached, or the encryption check failed.

        A single host has no pairs to test, so its result can be neither `green` nor failed.
        """
        wanted = {(a, b) for a in self.hosts for b in self.hosts if a != b}
        all_pairs_pass = wanted == {(p.source, p.target) for p in self.pairs if not p.failed}
        missed = any(outside.wanted and not outside.reached for outside in self.outside)
        missed |= any(result.failed for result in self.egress)
        leaks = any(sent.wrong for sent in self.traffic.values())
        return not all_pairs_pass or missed or leaks or any(isolation.reached for isolation in self.isolation)

    @property
    def summary(self) -> str:
        """A short phrase that says whether the network passed the connectivity test, such as "NOT proven"."""
        if self.green:
            return f"proven, {self.without}" if self.closed else "proven"
        return "NOT proven" if self.failed else f"nothing was proven between hosts: {self.alone}"

    @property
    def endpoints(self) -> str:
        """The description, for people, of the containers between which the checks ran."""
        return "the anchor containers" if self.between == BETWEEN_ANCHORS else self.between

    @property
    def without(self) -> str:
        """A phrase that names the drained and paused Swarm nodes left out of the connectivity test; empty if
        there are none."""
        nodes = ", ".join(f"{host} ({availability})" for host, availability in self.closed.items())
        return f"without {to_safe_line(nodes, 200)}, where no container can start" if nodes else ""

    @property
    def alone(self) -> str:
        """A phrase that explains that there are too few hosts for a connectivity test; empty with two or
        more."""
        if len(self.hosts) > 1:
            return ""
        return f"{to_safe_line(self.hosts[0], 100)} is the only one here" if self.hosts else "there is none"

    @property
    def red(self) -> tuple[PairResult, ...]:
        """The pairs that failed at least one check."""
        return tuple(pair for pair in self.pairs if pair.failed)

    @property
    def impossible(self) -> tuple[str, ...]:
        """Chosen checks that the hosts without Python could not make."""
        if not self.without_perl:
            return ()
        possible = {c for pair in self.pairs if pair.source in self.without_perl for c in pair.wanted}
        python_only_checks = ("isolation", *(["clear"] if self.encryption else []))
        return (*(check for check in self.checks if check not in possible), *python_only_checks)

    @property
    def clear(self) -> int:
        """How many packets of the overlay others could read in transit."""
        return sum(sent.clear for sent in self.traffic.values())

    @property
    def encrypted(self) -> int:
        """How many encrypted packets the hosts sent to each other."""
        return sum(sent.encrypted for sent in self.traffic.values())

    def pair(self, source: str, target: str) -> PairResult | None:
        """Return the results from host ``source`` to host ``target``, or None if that pair was not tested."""
        return self._pairs_by_hosts.get((source, target))

    @cached_property
    def _pairs_by_hosts(self) -> Mapping[tuple[str, str], PairResult]:
        return {(p.source, p.target): p for p in self.pairs}

    @cached_property
    def median(self) -> float | None:
        """The median round-trip time on the overlay, in milliseconds."""
        trips = sorted(p.milliseconds for p in self.pairs if p.milliseconds is not None)
        return trips[len(trips) // 2] if trips else None

    def cell(self, source: str, target: str) -> PairState:
        """Classify a directed pair as ok, slow, unmeasured, or by how it fails."""
        pair = self.pair(source, target)
        if pair is None or pair.is_unmeasured:
            return PairState.UNMEASURED
        if pair.green:
            return PairState.SLOW if self._is_slow_or_lossy(pair) else PairState.OK
        reverse = self.pair(target, source)
        udp, reverse_udp = pair.checks.get("udp"), reverse.checks.get("udp") if reverse else None
        if udp and reverse_udp and udp.ok != reverse_udp.ok:
            return PairState.ONE_WAY
        if not pair.underlay:
            return PairState.FAILS
        underlay_failures = (*pair.underlay_failed, *(reverse.underlay_failed if reverse else ()))
        return PairState.UNDERLAY if underlay_failures else PairState.OVERLAY

    def _is_slow_or_lossy(self, pair: PairResult) -> bool:
        """Return whether a host pair loses too many pings, or has a round-trip time far above the fleet's
        median."""
        icmp, median = pair.checks.get("icmp"), self.median
        if icmp is None:
            return False
        if icmp.loss is not None and icmp.loss >= SLOW_LOSS:
            return True
        limit = max(SLOW_MILLISECONDS, SLOW_FACTOR * (median or 0))
        return icmp.milliseconds is not None and icmp.milliseconds > limit


def list_heavy_check_peers(hosts: tuple[str, ...], source: str) -> tuple[str, ...]:
    """List the hosts against which ``source`` runs the costly bulk TCP and MTU checks: all others, or only
    the next `RING_PEER_COUNT` hosts in a large fleet."""
    index = hosts.index(source)
    others = hosts[index + 1 :] + hosts[:index]
    return others if len(hosts) <= MAX_FULL_MESH_HOSTS else others[:RING_PEER_COUNT]


def format_verdict_detail(verdict: Verdict | None) -> str:
    """Return a verdict's detail as one line that is safe to print."""
    return to_safe_line(verdict.detail, 100) if verdict else "not measured"
