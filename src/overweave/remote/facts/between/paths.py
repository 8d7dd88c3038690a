"""Combines the reports of both ends of a measurement into the paths between hosts. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from overweave.core.ip import is_ipv6, vxlan_overhead
from overweave.core.model import VXLAN_OVERHEAD, VXLAN_PORT

from .report import BYE, DONE, HOST, VXLAN, Arrivals, Port, Report, Taken


@dataclass(frozen=True)
class Listen:
    """A port that a host needs at ``address``, "" for the one that it advertises. ``reached``: its peers must
    reach the port, which is possible only at the advertised address.

    ``owners`` are the names of processes that should have the port. ``ping``: they may get a ping of
    memberlist. A process with encrypted gossip would log that as an error. ``heard``: what comes for a UDP
    port counts, whoever has it.
    """

    port: Port
    owners: frozenset[str] = frozenset()
    address: str = ""
    ping: bool = True
    reached: bool = True
    heard: bool = False


@dataclass(frozen=True)
class Travel:
    """Echo requests in one direction.

    - ``sent`` and ``arrived`` count the small ones.
    - ``largest`` is the largest that arrived, in bytes with its IP header, 0 for none.
    - ``milliseconds`` is the shortest round trip, because the measurement delays that one least. None without
      answers.
    - ``error`` is the errno of requests that could not be sent.
    """

    sent: int
    arrived: int
    largest: int
    milliseconds: float | None = None
    error: str = ""


@dataclass(frozen=True)
class Path:
    """One direction between two hosts. ``ports`` says for each port that was probed: ok, silent (no answer),
    mute (a connection that carried nothing) or the errno. ``underlay`` and ``vxlan`` are None if they were
    not measured. ``overhead``: the bytes that VXLAN adds to a packet on this path."""

    ports: Mapping[Port, str] = field(default_factory=dict)
    underlay: Travel | None = None
    vxlan: Travel | None = None
    overhead: int = VXLAN_OVERHEAD


@dataclass(frozen=True)
class HostEnd:
    """``lost`` says why nothing was measured on a host. ``no_vxlan`` and ``no_echoes`` say why VXLAN or echo
    requests were not. ``control`` is the address of its ports, if VXLAN has another one."""

    address: str
    taken: tuple[Taken, ...] = ()
    lost: str = ""
    no_vxlan: str = ""
    no_echoes: str = ""
    control: str = ""


@dataclass(frozen=True)
class PairFacts:
    """The measurement between all hosts. ``mtu`` is the packet size in bytes that the underlay has to carry.
    ``vxlan`` is the UDP port to which the VXLAN frames went."""

    mtu: int
    ends: Mapping[str, HostEnd] = field(default_factory=dict)
    paths: Mapping[tuple[str, str], Path] = field(default_factory=dict)
    vxlan: int = VXLAN_PORT

    def with_ports_of(self, control: PairFacts) -> PairFacts:
        """The same with the ports of a measurement between other addresses of these hosts."""
        both = ((name, end, control.ends[name]) for name, end in self.ends.items())
        ends = {n: replace(e, taken=c.taken, lost=e.lost or c.lost, control=c.address) for n, e, c in both}
        paths = {d: replace(path, ports=control.paths.get(d, Path()).ports) for d, path in self.paths.items()}
        return replace(self, ends=ends, paths=paths)


def assemble(
    mtu: int,
    addresses: Mapping[str, str],
    reports: Mapping[str, Report],
    lost: Mapping[str, str],
    vxlan: int = VXLAN_PORT,
) -> PairFacts:
    """Combine the reports of the hosts, which are numbered in the order of ``addresses``. A direction counts
    as measured only if the programs at both ends finished."""
    numbers = {name: number for number, name in enumerate(addresses)}
    ends = {}
    for name, address in addresses.items():
        report = reports.get(name)
        ends[name] = HostEnd(
            address,
            tuple(sorted(report.taken.values(), key=lambda t: (t.port, t.address))) if report else (),
            lost.get(name, ""),
            report.failed.get(VXLAN, "") if report else "",
            report.failed.get(HOST, "") if report else "",
        )
    through = [name for name in addresses if name not in lost]
    paths = {
        (a, b): _path(reports[a], reports[b], numbers[a], numbers[b], vxlan_overhead(addresses[b]))
        for a in through
        for b in through
        if a != b and is_ipv6(addresses[a]) == is_ipv6(addresses[b])
    }
    return PairFacts(mtu, ends, paths, vxlan)


def _path(sender: Report, receiver: Report, from_: int, to: int, overhead: int) -> Path:
    ports = {
        # A probe that arrived counts, even if its answer was lost: that belongs to the other direction.
        port: "ok" if (port, from_) in receiver.arrived_probes else result
        for (port, number), result in sender.results.items()
        if number == to
    }
    return Path(
        ports,
        _travel(HOST, sender, receiver, from_, to),
        _travel(VXLAN, sender, receiver, from_, to),
        overhead,
    )


def _travel(role: str, sender: Report, receiver: Report, from_: int, to: int) -> Travel | None:
    went = sender.echoes.get((role, to))
    if went is None or role in receiver.failed or not {(role, DONE), (role, BYE)} <= receiver.said:
        return None
    arrivals = receiver.arrived_echoes.get((role, from_), Arrivals(0, 0))
    return Travel(went.sent, arrivals.count, arrivals.largest, went.milliseconds, went.error)
