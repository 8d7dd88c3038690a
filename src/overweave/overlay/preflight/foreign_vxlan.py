"""VXLAN devices of other programs, such as Calico, Flannel or Open vSwitch, on the overlay's port.

The kernel allows one device for each VNI and port, and shares a port only among devices of one mode.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from overweave.core.findings import Finding, error, warning
from overweave.core.model import VNIS_OPTION
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.backend_checks import Vnis
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.vxlan_devices import VxlanDevice

SOON = 100
"""A VNI that is further than this above the highest one in use is no concern yet."""
FILE_EXISTS = "error creating vxlan interface: file exists"


def ports(facts: FleetFacts) -> Iterator[Finding]:
    """Devices that keep the port to themselves."""
    for host, device in _on_our_port(facts):
        if device.mode and device.up:
            yield error(
                "pairs.vxlan-port",
                f"UDP {device.port} is taken by {device.name}, a {device.mode} VXLAN device",
                matters="the engine's devices can't share a port with it, and fail with "
                "`address already in use`",
                fix=_vnis(facts).other_port or f"give {device.name} another port in the program that made it",
                host=host,
            )


def vnis(facts: FleetFacts) -> Iterator[Finding]:
    """Devices with the VNI of a network that exists, or that the deployment creates. Only the overlay's own
    is an error, since it works without the others."""
    devices = [(host, device) for host, device in _on_our_port(facts) if not device.mode]
    if not devices:
        return
    noun = backend_of(facts.fleet).noun
    in_use, planned = networks_by_vni(facts), _vnis(facts).planned
    for host, device in devices:
        if name := in_use.get(device.vni) or planned.get(device.vni):
            whose = f"as {name} has" if in_use else f"which a {noun} gives to {name}"
            yield (error if name == facts.fleet.network.name else warning)(
                "vxlan.foreign",
                f"{_describe(device)}, {whose}",
                matters=f"nothing on this host can join {name}: {FILE_EXISTS}",
                fix=remedy(facts, device.name),
                host=host,
            )


def next_vnis(facts: FleetFacts) -> Iterator[Finding]:
    """Devices with a VNI that one of the next networks would get."""
    devices = [(host, device) for host, device in _on_our_port(facts) if not device.mode]
    if not devices or (first := _vnis(facts).first) is None:
        return
    noun = backend_of(facts.fleet).noun
    taken = {*networks_by_vni(facts), *_vnis(facts).planned}
    for host, device in devices:
        if device.vni not in taken and first <= device.vni <= max(taken, default=first) + SOON:
            yield warning(
                "vxlan.foreign",
                f"{_describe(device)}, which a {noun} will give to one of its next networks",
                matters=f"nothing on this host could join that network: {FILE_EXISTS}",
                fix=remedy(facts, device.name),
                host=host,
            )


def networks_by_vni(facts: FleetFacts) -> dict[int, str]:
    """The names of a swarm's networks, with its ingress network."""
    return {
        int(vni): network.name
        for host in facts.hosts.values()
        for network in host.networks
        for vni in re.findall(r"\d{1,8}", network.options.get(VNIS_OPTION, ""), re.A)
    }


def remedy(facts: FleetFacts, device: str) -> str:
    theirs = f"give {device} another VNI or port in the program that made it"
    return f"{ours}; or {theirs}" if (ours := _vnis(facts).other_port) else theirs


def _on_our_port(facts: FleetFacts) -> Iterator[tuple[str, VxlanDevice]]:
    port = vxlan_port(facts)
    for host, machine in facts.machines.items():
        yield from ((host, device) for device in machine.vxlans if device.port == port)


def _vnis(facts: FleetFacts) -> Vnis:
    return backend_of(facts.fleet).checks.vnis(facts)


def _describe(device: VxlanDevice) -> str:
    return f"the VXLAN device {device.name} has VNI {device.vni} on UDP {device.port}"
