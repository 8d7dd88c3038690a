"""VXLAN devices of other programs, such as Calico, Flannel or Open vSwitch, on the overlay's port.

The kernel allows one device for each VNI and port, and shares a port only among devices of one mode.
"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error, warning
from overweave.fleet.interface.checks import Vnis
from overweave.fleet.interface.lookup import backend_of, list_needs
from overweave.fleet.networks import list_networks
from overweave.network.underlay.addresses import get_vxlan_port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.net.vxlan_devices import VxlanDevice

VNI_LOOKAHEAD = 100
"""A VNI that is further than this above the highest one in use is no concern yet."""
VNI_CONFLICT_ERROR = "error creating vxlan interface: file exists"


def check_vxlan_port_conflicts(facts: FleetFacts) -> Iterator[Finding]:
    """Report other programs' VXLAN devices that can't share the overlay's UDP port."""
    for host, device in _find_devices_on_vxlan_port(facts):
        if device.mode and device.up:
            yield error(
                "pairs.vxlan-port",
                f"UDP {device.port} is taken by {device.name}, a {device.mode} VXLAN device",
                matters="the engine's devices can't share a port with it, and fail with "
                "`address already in use`",
                fix=_get_vni_allocation(facts).other_port
                or f"give {device.name} another port in the program that made it",
                host=host,
            )


def check_vni_conflicts(facts: FleetFacts) -> Iterator[Finding]:
    """Report other programs' VXLAN devices that have the VNI of an existing or planned network.

    A conflict with one of the fleet's networks is an error, and one with any other network a warning.
    """
    devices = [(host, device) for host, device in _find_devices_on_vxlan_port(facts) if not device.mode]
    if not devices:
        return
    noun = backend_of(facts.fleet).traits.noun
    in_use, planned = map_vnis_to_networks(facts), _get_vni_allocation(facts).planned
    for host, device in devices:
        if name := in_use.get(device.vni) or planned.get(device.vni):
            owner_text = f"as {name} has" if in_use else f"which a {noun} gives to {name}"
            yield (error if any(name == network.name for network in list_networks(facts)) else warning)(
                "vxlan.foreign",
                f"{_describe_device(device)}, {owner_text}",
                matters=f"nothing on this host can join {name}: {VNI_CONFLICT_ERROR}",
                fix=format_vni_conflict_fix(facts, device.name),
                host=host,
            )


def check_upcoming_vni_conflicts(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of other programs' devices with a VNI that one of the next networks would get."""
    devices = [(host, device) for host, device in _find_devices_on_vxlan_port(facts) if not device.mode]
    if not devices or (first := _get_vni_allocation(facts).first) is None:
        return
    noun = backend_of(facts.fleet).traits.noun
    taken = {*map_vnis_to_networks(facts), *_get_vni_allocation(facts).planned}
    for host, device in devices:
        if device.vni not in taken and first <= device.vni <= max(taken, default=first) + VNI_LOOKAHEAD:
            yield warning(
                "vxlan.foreign",
                f"{_describe_device(device)}, which a {noun} will give to one of its next networks",
                matters=f"nothing on this host could join that network: {VNI_CONFLICT_ERROR}",
                fix=format_vni_conflict_fix(facts, device.name),
                host=host,
            )


def map_vnis_to_networks(facts: FleetFacts) -> dict[int, str]:
    """Return the names of a swarm's networks, including its ingress network, by VNI."""
    return {
        vni: network.name
        for host in facts.hosts.values()
        for network in host.networks
        for vni in network.vnis
    }


def format_vni_conflict_fix(facts: FleetFacts, device: str) -> str:
    device_fix = f"give {device} another VNI or port in the program that made it"
    return (
        f"{overlay_fix}; or {device_fix}"
        if (overlay_fix := _get_vni_allocation(facts).other_port)
        else device_fix
    )


def _find_devices_on_vxlan_port(facts: FleetFacts) -> Iterator[tuple[str, VxlanDevice]]:
    port = get_vxlan_port(facts)
    for host, machine in facts.machines.items():
        yield from ((host, device) for device in machine.vxlans if device.port == port)


def _get_vni_allocation(facts: FleetFacts) -> Vnis:
    """Return how the backend assigns VXLAN IDs: where it starts, and which IDs the planned networks will
    get."""
    return list_needs(facts).vnis


def _describe_device(device: VxlanDevice) -> str:
    return f"the VXLAN device {device.name} has VNI {device.vni} on UDP {device.port}"
