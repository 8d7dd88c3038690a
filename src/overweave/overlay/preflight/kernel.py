"""Can the kernel create what an overlay is made of, and does anything in it get in the way?"""

from __future__ import annotations

from overweave.core.findings import Finding, Severity, error, note, warning
from overweave.core.model import ENCRYPTED
from overweave.core.printable import one_line
from overweave.overlay.addresses import addresses
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.kernel import KINDS, Card, Kernel

from .addresses import ENOUGH

RISKY = {"vmxnet3": Severity.WARNING, "virtio_net": Severity.NOTE, "hv_netvsc": Severity.NOTE}
"""With these drivers, the NIC or the hypervisor was seen to compute wrong checksums inside VXLAN."""
PASSING_ON = ("bonding", "bridge", "802.1Q VLAN Support", "team", "openvswitch")
"""Interfaces with these drivers leave checksums to the interfaces under them."""


def links(facts: FleetFacts) -> list[Finding]:
    findings = []
    for name, machine in facts.machines.items():
        for kind in KINDS:
            why = machine.kernel.links.get(kind)
            if why:
                findings.append(
                    error(
                        "kernel.links",
                        f"no {kind} link can be made: {one_line(why, 200)}",
                        matters="an overlay is made of them (moby/libnetwork#1166)",
                        fix=f"`modprobe {kind}`, or install a kernel that has it, such as Debian's own",
                        host=name,
                    )
                )
        if set(machine.kernel.links) != set(KINDS):
            findings.append(
                note(
                    "kernel.links",
                    "it could not be tested whether the kernel has what an overlay needs",
                    matters="there is no `unshare`, or it may not make network namespaces",
                    host=name,
                )
            )
    return findings


def settings(facts: FleetFacts) -> list[Finding]:
    return [
        finding
        for name, machine in facts.machines.items()
        for finding in _harmful_settings(name, machine.kernel)
    ]


def _harmful_settings(name: str, kernel: Kernel) -> list[Finding]:
    findings = []
    if kernel.forwards is False:
        findings.append(
            warning(
                "kernel.forwarding",
                "net.ipv4.ip_forward is 0",
                matters="containers reach nothing outside until the engine restarts (moby/moby#50443)",
                fix="`sysctl -w net.ipv4.ip_forward=1`, and remove the 0 from the files in /etc/sysctl.d",
                host=name,
            )
        )
    if not kernel.bridge_filter:
        findings.append(
            warning(
                "kernel.br-netfilter",
                "the kernel module br_netfilter is not loaded, and can't be",
                matters="containers on one bridge are not isolated, and published ports fail between them",
                fix="`modprobe br_netfilter`, or install a kernel that has it, such as Debian's own",
                host=name,
            )
        )
    return findings


def encryption(facts: FleetFacts) -> list[Finding]:
    """Without ESP, containers fail to join, and the engine prints its keys in its journal (measured)."""
    if ENCRYPTED not in facts.fleet.network.options:
        return []
    return [
        error(
            "kernel.encryption",
            f"the kernel can't encrypt packets (ESP): {one_line(why, 200)}",
            matters=f"no container could join the encrypted network {facts.fleet.network.name}",
            fix="`modprobe esp4`, or install a kernel that has it, such as Debian's own",
            host=name,
        )
        for name, machine in facts.machines.items()
        if (why := machine.kernel.unencrypted)
    ]


def neighbours(facts: FleetFacts) -> list[Finding]:
    """A host has a neighbour for each endpoint of the overlay, wherever that is."""
    running = sum(
        c.running
        for host in facts.hosts.values()
        if isinstance(host.engine, Engine)
        for c in host.engine.containers
    )
    need = max(ENOUGH * len(facts.fleet.hosts), running)
    return [
        warning(
            "kernel.neighbours",
            f"the neighbour table holds {limit}, and this fleet may need {need}",
            matters="beyond it pairs go dead at random (moby/moby#43052, moby/libnetwork#1522)",
            fix=f"`sysctl -w net.ipv4.neigh.default.gc_thresh3={_power_of_two(2 * need)}`, and in "
            "/etc/sysctl.d",
            host=name,
        )
        for name, machine in facts.machines.items()
        if (limit := machine.kernel.neighbours) is not None and limit < need
    ]


def _power_of_two(least: int) -> int:
    return 1 << (least - 1).bit_length()


def checksums(facts: FleetFacts) -> list[Finding]:
    advertise, _ = addresses(facts)
    findings = []
    for name, machine in facts.machines.items():
        for card in _sending(machine.kernel, advertise[name].interface if name in advertise else ""):
            if card.driver in RISKY and card.checksums is not False:
                findings.append(
                    Finding(
                        "kernel.checksums",
                        RISKY[card.driver] if card.checksums else Severity.NOTE,
                        f"{one_line(card.name, 20)} computes checksums of packets, and is a {card.driver}",
                        "some compute them wrongly inside VXLAN: ping works and TCP hangs (moby/moby#41775)",
                        f"if so, `ethtool -K {one_line(card.name, 20)} tx-checksum-ip-generic off`",
                        name,
                    )
                )
    return findings


def _sending(kernel: Kernel, interface: str) -> list[Card]:
    """The NICs that send what leaves by an interface."""
    own = [card for card in kernel.cards if card.interface == interface]
    if any(card.name == interface and card.driver in PASSING_ON for card in own):
        return [card for card in own if card.name != interface]
    return [card for card in own if card.name == interface]
