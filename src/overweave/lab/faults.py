"""Ways to break a host, which can be undone. `clear` undoes all faults of a running host.

A power cycle ends them, too, because it sets up the host's network again.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from pathlib import Path

from overweave.core.errors import CommandFailed, UsageError

from . import network, process, slowlink
from .host import LabHost
from .locking import locked
from .readiness import wait_until_up
from .shell import must
from .waiting import wait_for

CHAIN = "OVERWEAVE-FAULTS"
"""Has only the rules of `drop` and `cut`, so that `clear` removes exactly those."""

SLOWLINK = "slowlink"
_OFFLOADS = ("tx", "tso", "gso")


def kill_engine(host: LabHost) -> None:
    """Kill dockerd with SIGKILL. systemd restarts it at once, up to 3 times a minute."""
    _inside(host, "systemctl", "kill", "--kill-who=main", "--signal=KILL", "docker.service")


def start_engine(host: LabHost) -> None:
    """Undo `kill_engine`, however often the engine was killed. Returns when it is active."""
    _inside(host, "systemctl", "reset-failed", "docker.service", "docker.socket")
    _inside(host, "systemctl", "start", "docker.service")


def power_off(host: LabHost, *, hard: bool = True) -> None:
    """Power the host off; it keeps its disk. ``hard`` is like a pulled plug, without a sync."""
    with locked(host.spec.lock, keep=True):
        if hard:
            host.kill()
        else:
            host.shut_down()


def power_on(host: LabHost, *, wait: bool = True) -> None:
    """Undo `power_off`: boot the host, and ``wait`` until it answers ssh and its engine is active."""
    with locked(host.spec.lock, keep=True) as lock:
        if not host.running:
            host.kill()
            host.start(lock)
    if wait:
        wait_until_up([host], lambda _: None)


def drop(host: LabHost, protocol: str, port: int, peer: str | None = None) -> None:
    """Drop packets to a port, in both directions. ``protocol`` is tcp or udp; ``peer`` limits it to one
    address.

    Raises `UsageError` for another protocol or an impossible port. A second identical drop changes nothing.
    """
    if protocol not in ("tcp", "udp") or not 1 <= port <= 65535:
        raise UsageError(f"{protocol} {port} is not a port", hint="write it like this: udp 4789")
    to_port = ("-p", protocol, "--dport", str(port), "-j", "DROP")
    _add(host, [to_port] if peer is None else [("-s", peer, *to_port), ("-d", peer, *to_port)])


def cut(host: LabHost, *peers: str) -> None:
    """Drop all packets between the host and the addresses ``peers``, until `clear`."""
    _add(host, [(side, peer, "-j", "DROP") for peer in peers for side in ("-s", "-d")])


def netem(host: LabHost, *, loss_percent: float = 0, delay_ms: float = 0) -> None:
    """Lose or delay packets that leave the host. Replaces an earlier `netem`.

    ``loss_percent`` is the share of lost packets, ``delay_ms`` the delay in milliseconds. If the kernel has
    no netem, a program forwards the packets instead.
    """
    if not 0 <= loss_percent <= 100 or delay_ms < 0:
        raise UsageError(
            f"can't lose {loss_percent:g} % or delay by {delay_ms:g} ms",
            hint="the loss must be from 0 to 100 %, and the delay at least 0 ms",
        )
    undo_netem(host)
    effect = ("netem", "loss", f"{loss_percent:g}%", "delay", f"{delay_ms:g}ms")
    try:
        _inside(host, "tc", "qdisc", "replace", "dev", "eth0", "root", *effect)
    except CommandFailed as e:
        if "qdisc kind is unknown" not in e.output:
            raise
        _slow_down(host, loss_percent, delay_ms)


def undo_netem(host: LabHost) -> None:
    """Undo `netem`; no error if there was none."""
    qdiscs = json.loads(_inside(host, "tc", "-json", "qdisc", "show", "dev", "eth0"))
    if any(qdisc["kind"] == "netem" for qdisc in qdiscs):
        _inside(host, "tc", "qdisc", "delete", "dev", "eth0", "root")
    record = host.folder / SLOWLINK
    if pid := process.living(record):
        process.kill(pid)
        wait_for(lambda: not process.living(record), 10, "the end of the slow cable", host=host.name)
        must("ip", "link", "set", host.spec.veth(host.number), "arp", "on")
        network.attach(host.spec, host.spec.veth(host.number))
        _inside(host, "ethtool", "-K", "eth0", *(word for name in _OFFLOADS for word in (name, "on")))
    record.unlink(missing_ok=True)


def mtu(host: LabHost, size: int) -> None:
    """Set the MTU of the host's eth0, in bytes. Larger packets to it are lost."""
    _inside(host, "ip", "link", "set", "dev", "eth0", "mtu", str(size))


def undo_mtu(host: LabHost) -> None:
    mtu(host, network.nic(host.spec, host.number).mtu)


def clear(host: LabHost) -> None:
    """Undo every `drop`, `cut`, `netem` and `mtu` of a running host."""
    for hook in ("INPUT", "OUTPUT"):
        host.run(("iptables", "-w", "-D", hook, "-j", CHAIN))
    host.run(("iptables", "-w", "-F", CHAIN))
    host.run(("iptables", "-w", "-X", CHAIN))
    undo_netem(host)
    undo_mtu(host)


def _inside(host: LabHost, *words: str) -> str:
    result = host.run(words)
    if not result.ok:
        raise CommandFailed(result.command.shell(), result.status, result.output, host=host.name)
    return result.stdout


def _add(host: LabHost, rules: Iterable[tuple[str, ...]]) -> None:
    if not host.run(("iptables", "-w", "-n", "-L", CHAIN)).ok:
        _inside(host, "iptables", "-w", "-N", CHAIN)
    for hook in ("INPUT", "OUTPUT"):
        if not host.run(("iptables", "-w", "-C", hook, "-j", CHAIN)).ok:
            _inside(host, "iptables", "-w", "-I", hook, "-j", CHAIN)
    for rule in rules:
        if not host.run(("iptables", "-w", "-C", CHAIN, *rule)).ok:
            _inside(host, "iptables", "-w", "-A", CHAIN, *rule)


def _slow_down(host: LabHost, loss_percent: float, delay_ms: float) -> None:
    spec, veth = host.spec, host.spec.veth(host.number)
    plug = spec.plug(host.number)
    # The program can forward only frames that fit on the wire, so no segmentation may be left to a NIC.
    _inside(host, "ethtool", "-K", "eth0", *(word for name in _OFFLOADS for word in (name, "off")))
    with locked(spec.lock, keep=True) as lock:
        program = (sys.executable, slowlink.__file__, veth, plug, str(loss_percent), str(delay_ms))
        process.start(host.folder / SLOWLINK, program, log=host.console, lock=lock)
    wait_for(lambda: Path("/sys/class/net", plug).exists(), 10, "a slow cable", host=host.name)
    # Off the bridge, this machine would answer ARP on the cable itself and bypass the program.
    must("ip", "link", "set", veth, "nomaster", "arp", "off")
    network.attach(spec, plug)
