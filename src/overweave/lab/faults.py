"""Ways to break a host, which can be undone. `clear_faults` undoes all faults of a running host.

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
"""The iptables chain that has only the rules of `drop_port` and `cut_off_peers`, so that `clear_faults`
removes exactly those."""

SLOWLINK_RECORD = "slowlink"
_OFFLOADS = ("tx", "tso", "gso")


def kill_engine(host: LabHost) -> None:
    """Kill dockerd with SIGKILL. systemd restarts it at once, up to 3 times a minute."""
    _run_on_host(host, "systemctl", "kill", "--kill-who=main", "--signal=KILL", "docker.service")


def start_engine(host: LabHost) -> None:
    """Start Docker on a lab host, even if repeated kills have hit systemd's restart limit, and wait until it
    is active."""
    _run_on_host(host, "systemctl", "reset-failed", "docker.service", "docker.socket")
    _run_on_host(host, "systemctl", "start", "docker.service")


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


def drop_port(host: LabHost, protocol: str, port: int, peer: str | None = None) -> None:
    """Drop packets to a port, in both directions. ``protocol`` is tcp or udp; ``peer`` limits it to one
    address.

    Raises `UsageError` for another protocol or an impossible port. A second identical drop changes nothing.
    """
    if protocol not in ("tcp", "udp") or not 1 <= port <= 65535:
        raise UsageError(f"{protocol} {port} is not a port", hint="write it like this: udp 4789")
    to_port = ("-p", protocol, "--dport", str(port), "-j", "DROP")
    _add_iptables_rules(host, [to_port] if peer is None else [("-s", peer, *to_port), ("-d", peer, *to_port)])


def cut_off_peers(host: LabHost, *peers: str) -> None:
    """Drop all packets between the host and the addresses ``peers``, until `clear_faults`."""
    _add_iptables_rules(host, [(side, peer, "-j", "DROP") for peer in peers for side in ("-s", "-d")])


def apply_netem(host: LabHost, *, loss_percent: float = 0, delay_ms: float = 0) -> None:
    """Lose or delay packets that leave the host. Replaces an earlier `apply_netem`.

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
        _run_on_host(host, "tc", "qdisc", "replace", "dev", "eth0", "root", *effect)
    except CommandFailed as e:
        if "qdisc kind is unknown" not in e.output:
            raise
        _start_userspace_netem(host, loss_percent, delay_ms)


def undo_netem(host: LabHost) -> None:
    """Undo `apply_netem`; no error if there was none."""
    qdiscs = json.loads(_run_on_host(host, "tc", "-json", "qdisc", "show", "dev", "eth0"))
    if any(qdisc["kind"] == "netem" for qdisc in qdiscs):
        _run_on_host(host, "tc", "qdisc", "delete", "dev", "eth0", "root")
    record = host.folder / SLOWLINK_RECORD
    if pid := process.read_live_pid(record):
        process.kill(pid)
        wait_for(lambda: not process.read_live_pid(record), 10, "the end of the slow cable", host=host.name)
        must("ip", "link", "set", host.spec.get_veth_name(host.number), "arp", "on")
        network.attach_to_bridge(host.spec, host.spec.get_veth_name(host.number))
        _run_on_host(host, "ethtool", "-K", "eth0", *(word for name in _OFFLOADS for word in (name, "on")))
    record.unlink(missing_ok=True)


def set_mtu(host: LabHost, size: int) -> None:
    """Set the MTU of the host's eth0, in bytes. Larger packets to it are lost."""
    _run_on_host(host, "ip", "link", "set", "dev", "eth0", "mtu", str(size))


def undo_mtu(host: LabHost) -> None:
    """Restore the original MTU of the host's eth0."""
    set_mtu(host, network.plan_host_nic(host.spec, host.number).mtu)


def clear_faults(host: LabHost) -> None:
    """Undo every `drop_port`, `cut_off_peers`, `apply_netem` and `set_mtu` of a running host."""
    for hook in ("INPUT", "OUTPUT"):
        host.run(("iptables", "-w", "-D", hook, "-j", CHAIN))
    host.run(("iptables", "-w", "-F", CHAIN))
    host.run(("iptables", "-w", "-X", CHAIN))
    undo_netem(host)
    undo_mtu(host)


def _run_on_host(host: LabHost, *words: str) -> str:
    result = host.run(words)
    if not result.ok:
        raise CommandFailed(result.command.to_shell_line(), result.status, result.output, host=host.name)
    return result.stdout


def _add_iptables_rules(host: LabHost, rules: Iterable[tuple[str, ...]]) -> None:
    """Add rules, unless they exist, to the lab host's chain for injected faults, which filters both INPUT and
    OUTPUT."""
    if not host.run(("iptables", "-w", "-n", "-L", CHAIN)).ok:
        _run_on_host(host, "iptables", "-w", "-N", CHAIN)
    for hook in ("INPUT", "OUTPUT"):
        if not host.run(("iptables", "-w", "-C", hook, "-j", CHAIN)).ok:
            _run_on_host(host, "iptables", "-w", "-I", hook, "-j", CHAIN)
    for rule in rules:
        if not host.run(("iptables", "-w", "-C", CHAIN, *rule)).ok:
            _run_on_host(host, "iptables", "-w", "-A", CHAIN, *rule)


def _start_userspace_netem(host: LabHost, loss_percent: float, delay_ms: float) -> None:
    """Put a process that drops and delays frames between the host's veth and the lab's bridge, for kernels
    without netem."""
    spec, veth = host.spec, host.spec.get_veth_name(host.number)
    plug = spec.plug(host.number)
    # The program can forward only frames that fit on the wire, so no segmentation may be left to a NIC.
    _run_on_host(host, "ethtool", "-K", "eth0", *(word for name in _OFFLOADS for word in (name, "off")))
    with locked(spec.lock, keep=True) as lock:
        program = (sys.executable, slowlink.__file__, veth, plug, str(loss_percent), str(delay_ms))
        process.start_detached(host.folder / SLOWLINK_RECORD, program, log=host.console, lock=lock)
    wait_for(lambda: Path("/sys/class/net", plug).exists(), 10, "a slow cable", host=host.name)
    # Off the bridge, this machine would answer ARP on the cable itself and bypass the program.
    must("ip", "link", "set", veth, "nomaster", "arp", "off")
    network.attach_to_bridge(spec, plug)
