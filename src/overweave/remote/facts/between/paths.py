"""Combines the reports of both ends of a measurement into the paths between hosts. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace

from overweave.agent.probe.pairs import UNDERLAY, VXLAN
from overweave.core.frozen import frozen
from overweave.core.ip import get_vxlan_overhead, is_ipv6
from overweave.core.model import VXLAN_OVERHEAD, VXLAN_PORT

from .report import PairsAgentReport, Port, TakenPort


@frozen
class PortListener:
    """A port that a host must be able to listen on, and how to probe it.

    - ``owners``: the names of the processes that should hold the port.
    - ``address``: the address to listen on; empty for the host's advertised address.
    - ``ping``: whether the owners may be sent a ping of the memberlist gossip protocol. A process with
      encrypted gossip would log it as an error, so its port is sniffed instead.
    - ``reached``: whether the other hosts must reach the port, which is possible only at the advertised
      address.
    - ``heard``: whether probes that arrive at a UDP port count as passed, whichever process holds the port.
    """

    port: Port
    owners: frozenset[str] = frozenset()
    address: str = ""
    ping: bool = True
    reached: bool = True
    heard: bool = False

    @property
    def is_sniffed(self) -> bool:
        """Whether probes are captured if another process holds the port."""
        return self.heard or (self.port.protocol == "udp" and not self.ping)


@frozen
class Pings:
    """The results of pinging one host from another.

    - ``sent``, ``arrived``: the numbers of small echo requests, excluding the large ones that test the
      MTU.
    - ``largest``: the size in bytes, with IP header, of the largest request that arrived; 0 if none did.
    - ``milliseconds``: the shortest round-trip time, which is least distorted by the measurement's own
      load; None without replies.
    - ``error``: the errno of requests that could not be sent.
    """

    sent: int
    arrived: int
    largest: int
    milliseconds: float | None = None
    error: str = ""

    @property
    def lost(self) -> int:
        """The number of requests that did not arrive."""
        return max(0, self.sent - self.arrived)

    @property
    def loss(self) -> float:
        """The share of requests that did not arrive, from 0 to 1."""
        return self.lost / self.sent


@frozen
class MeasuredPath:
    """The results of probing the path from one host to another, in one direction.

    - ``ports``: the result for each probed port: "ok", "silent" (no answer), "mute" (a connection without an
      answer) or the errno.
    - ``underlay``: the results of pings on the hosts' own network; None if not measured.
    - ``vxlan``: the results of pings through VXLAN; None if not measured.
    - ``overhead``: the bytes that VXLAN adds to a packet on this path.
    - ``stalls``: whether a connection passed a few bytes but no large segments, in this direction or back.
    """

    ports: Mapping[Port, str] = field(default_factory=dict)
    underlay: Pings | None = None
    vxlan: Pings | None = None
    overhead: int = VXLAN_OVERHEAD
    stalls: bool = False

    def passes(self, port: Port, vxlan: Port) -> bool | None:
        """Return whether packets to ``port`` arrive; None if that was not measured. ``vxlan`` says which port
        is VXLAN's."""
        if port == vxlan:
            return self.vxlan.arrived > 0 if self.vxlan else None
        return self.ports[port] == "ok" if port in self.ports else None


@frozen
class HostEnd:
    """One host's part in the measurement of the paths between hosts.

    - ``taken``: its ports that other processes hold.
    - ``lost``: the reason if nothing was measured on the host; otherwise empty.
    - ``no_vxlan``: the reason if VXLAN was not measured; otherwise empty.
    - ``control``: the address at which its ports were probed, if VXLAN uses another address; otherwise empty.
    """

    address: str
    taken: tuple[TakenPort, ...] = ()
    lost: str = ""
    no_vxlan: str = ""
    control: str = ""


@frozen
class PairFacts:
    """The results of measuring the paths between all hosts.

    - ``mtu``: the packet size in bytes that the underlay (the hosts' own network) has to pass.
    - ``ends``: by host, its address, its occupied ports, and why anything was not measured there.
    - ``paths``: the results for each (source, target) pair of hosts.
    - ``vxlan``: the UDP port to which the VXLAN frames were sent.
    """

    mtu: int
    ends: Mapping[str, HostEnd] = field(default_factory=dict)
    paths: Mapping[tuple[str, str], MeasuredPath] = field(default_factory=dict)
    vxlan: int = VXLAN_PORT

    def with_ports_of(self, control: PairFacts) -> PairFacts:
        """Return a copy whose port probe results come from ``control``, a second measurement between the same
        hosts' addresses for control traffic."""
        paired_ends = ((name, end, control.ends[name]) for name, end in self.ends.items())
        ends = {
            n: replace(e, taken=c.taken, lost=e.lost or c.lost, control=c.address) for n, e, c in paired_ends
        }
        paths = {
            d: replace(path, ports=control.paths.get(d, MeasuredPath()).ports)
            for d, path in self.paths.items()
        }
        return replace(self, ends=ends, paths=paths)


def assemble_pair_facts(
    mtu: int,
    addresses: Mapping[str, str],
    reports: Mapping[str, PairsAgentReport],
    lost: Mapping[str, str],
    vxlan: int,
) -> PairFacts:
    """Combine the reports of the hosts' probe programs into the measured paths between all hosts.

    Reports number the hosts in the order of ``addresses``. ``lost`` says why a host dropped out: a direction
    counts as measured only if the programs on both hosts finished. ``vxlan`` is VXLAN's UDP port.
    """
    numbers = {name: number for number, name in enumerate(addresses)}
    ends = {}
    for name, address in addresses.items():
        report = reports.get(name, PairsAgentReport())
        taken = tuple(taken for _, taken in sorted(report.taken.items()))
        ends[name] = HostEnd(address, taken, lost.get(name, ""), report.failed.get(VXLAN, ""))
    measured = [name for name in addresses if name not in lost]
    paths = {
        (a, b): _build_measured_path(
            reports[a], reports[b], numbers[a], numbers[b], get_vxlan_overhead(addresses[b])
        )
        for a in measured
        for b in measured
        if a != b and is_ipv6(addresses[a]) == is_ipv6(addresses[b])
    }
    return PairFacts(mtu, ends, paths, vxlan)


def _build_measured_path(
    sender: PairsAgentReport,
    receiver: PairsAgentReport,
    sender_number: int,
    receiver_number: int,
    overhead: int,
) -> MeasuredPath:
    """Combine two hosts' probe reports into the result for one direction. Reports identify hosts by number.
    ``overhead`` is VXLAN's, in bytes."""
    ports = {
        # A probe that arrived counts, even if its answer was lost: that belongs to the other direction.
        port: "ok" if (port, sender_number) in receiver.received or result == "stalls" else result
        for (port, number), result in sender.probed.items()
        if number == receiver_number
    }

    def collect_pings(plane: str) -> Pings | None:
        """Return the ping statistics for a ``plane``, the underlay or VXLAN; None if it was not measured."""
        if (plane, receiver_number) not in sender.pinged or plane in receiver.failed:
            return None
        sent, milliseconds, error = sender.pinged[plane, receiver_number]
        return Pings(sent, *receiver.arrived.get((plane, sender_number), (0, 0)), milliseconds, error)

    stalls = any(sender.probed[port, receiver_number] == "stalls" for port in ports)
    return MeasuredPath(ports, collect_pings(UNDERLAY), collect_pings(VXLAN), overhead, stalls)
