"""Can the kernel create what an overlay is made of, and does anything in it interfere?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, Severity, error, note, warning
from overweave.core.model import ENCRYPTED
from overweave.core.printable import to_safe_line
from overweave.fleet.networks import find_fleet_networks
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.system.kernel import LINK_KINDS, Kernel, Nic

from .addresses import WANTED_ADDRESSES_PER_HOST

RISKY_OFFLOAD_DRIVERS = {"vmxnet3": Severity.WARNING, "virtio_net": Severity.NOTE, "hv_netvsc": Severity.NOTE}
"""With these drivers, the NIC or the hypervisor was seen to compute wrong checksums inside VXLAN."""
STACKED_DRIVERS = ("bonding", "bridge", "802.1Q VLAN Support", "team", "openvswitch")
"""Interfaces with these drivers leave checksums to the interfaces under them."""
EXTRA_MODULES_HINTS = {
    "apt-get": "on Ubuntu, `apt-get install linux-modules-extra-$(uname -r)`",
    "dnf": "`dnf install kernel-modules-extra-$(uname -r)`",
    "yum": "`yum install kernel-modules-extra-$(uname -r)`",
}
"""By package manager: the package with the modules that images for clouds and small boards leave out."""


def advise_modules(host: HostFacts, modules: str) -> str:
    """Return instructions for loading or installing kernel modules on a host. ``modules`` is
    space-separated."""
    load = f"`modprobe {'-a ' if ' ' in modules else ''}{modules}`"
    if package := EXTRA_MODULES_HINTS.get(host.package_manager):
        return f"{load}; if a module is not found: {package}, or install a kernel that has it"
    return f"{load}, or install a kernel that has it, such as the stock one"


def check_kernel_link_types(facts: FleetFacts) -> Iterator[Finding]:
    """Report kernels that can't create the types of link that an overlay is made of."""
    for name, machine in facts.machines.items():
        for kind in LINK_KINDS:
            if why := machine.kernel.links.get(kind):
                yield error(
                    "kernel.links",
                    f"no {kind} link can be made: {to_safe_line(why, 200)}",
                    matters="an overlay is made of them (moby/libnetwork#1166)",
                    fix=advise_modules(facts.hosts[name], kind),
                    host=name,
                )
        if set(machine.kernel.links) != set(LINK_KINDS):
            yield note(
                "kernel.links",
                "it could not be tested whether the kernel has what an overlay needs",
                matters="there is no `unshare`, or it may not make network namespaces",
                host=name,
            )


def check_kernel_settings(facts: FleetFacts) -> Iterator[Finding]:
    """Report missing xt_addrtype and br_netfilter modules."""
    for name, machine in facts.machines.items():
        if machine.kernel.lacks_addrtype and name in facts.docker_offers:
            yield error(
                "kernel.modules",
                "the kernel module xt_addrtype is not installed",
                matters="the engine that the deployment installs could not start",
                fix=advise_modules(facts.hosts[name], "xt_addrtype"),
                host=name,
            )
        if not machine.kernel.bridge_filter:
            yield warning(
                "kernel.br-netfilter",
                "the kernel module br_netfilter is not loaded, and can't be",
                matters="containers on one bridge are not isolated, and published ports fail between them",
                fix=advise_modules(facts.hosts[name], "br_netfilter"),
                host=name,
            )


def check_esp_support(facts: FleetFacts) -> Iterator[Finding]:
    """Report kernels without ESP if one of the fleet's overlays is encrypted.

    Without ESP, containers fail to join, and the engine prints its keys in its journal (measured).
    """
    main, further = facts.fleet.network, find_fleet_networks(facts).values()
    for network, options in {main.name: main.options, **{n.name: n.options for n in further}}.items():
        for name, machine in facts.machines.items() if ENCRYPTED in options else ():
            yield from check_host_esp(facts.hosts[name], machine.kernel, network)


def check_host_esp(host: HostFacts, kernel: Kernel, network: str) -> Iterator[Finding]:
    """Report that a host can't have an encrypted overlay, if its kernel lacks ESP."""
    if why := kernel.unencrypted:
        yield error(
            "kernel.encryption",
            f"the kernel can't encrypt packets (ESP): {to_safe_line(why, 200)}",
            matters=f"no container could join the encrypted network {network}",
            fix=advise_modules(host, "esp4"),
            host=host.name,
        )


def check_neighbour_table_size(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of neighbour tables that are too small for the fleet.

    A host has a neighbour entry for each endpoint of the overlay, wherever that is.
    """
    running = sum(container.running for host in facts.hosts.values() for container in host.containers)
    need = max(WANTED_ADDRESSES_PER_HOST * len(facts.fleet.hosts), running)
    power_of_two = 1 << (2 * need - 1).bit_length()
    for name, machine in facts.machines.items():
        if (limit := machine.kernel.neighbours) is not None and limit < need:
            yield warning(
                "kernel.neighbours",
                f"the neighbour table holds {limit}, and this fleet may need {need}",
                matters="beyond it pairs go dead at random (moby/moby#43052, moby/libnetwork#1522)",
                fix=f"`sysctl -w net.ipv4.neigh.default.gc_thresh3={power_of_two}`, and in /etc/sysctl.d",
                host=name,
            )


def check_checksum_offload(facts: FleetFacts) -> Iterator[Finding]:
    """Report NICs that offload checksums with a driver known to get them wrong inside VXLAN."""
    advertise, _ = choose_advertise_addresses(facts)
    for name, machine in facts.machines.items():
        for nic in _list_sending_nics(machine.kernel, advertise[name].interface if name in advertise else ""):
            if nic.driver in RISKY_OFFLOAD_DRIVERS and nic.checksums is not False:
                yield Finding(
                    "kernel.checksums",
                    RISKY_OFFLOAD_DRIVERS[nic.driver] if nic.checksums else Severity.NOTE,
                    f"{to_safe_line(nic.name, 20)} computes checksums of packets, and is a {nic.driver}",
                    "some compute them wrongly inside VXLAN: ping works and TCP hangs (moby/moby#41775)",
                    f"if so, `ethtool -K {to_safe_line(nic.name, 20)} tx-checksum-ip-generic off`",
                    name,
                )


def _list_sending_nics(kernel: Kernel, interface: str) -> list[Nic]:
    """List the NICs that transmit an interface's packets: itself, or those below a bond, bridge or VLAN."""
    interface_nics = [nic for nic in kernel.nics if nic.interface == interface]
    if any(nic.name == interface and nic.driver in STACKED_DRIVERS for nic in interface_nics):
        return [nic for nic in interface_nics if nic.name != interface]
    return [nic for nic in interface_nics if nic.name == interface]
