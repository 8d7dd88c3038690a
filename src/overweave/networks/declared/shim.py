"""The shim: a host's own interface on a macvlan or ipvlan network, by which it reaches its own containers.
Pure.

The kernel passes nothing between such a container's interface and its parent. A systemd unit creates the shim
at each boot, and removes it when it is stopped.
"""

from __future__ import annotations

import hashlib

from overweave.core.declared_networks import DEFAULT_MODES, WantedNetwork
from overweave.remote.facts.declared_networks import UNITS, unit_of
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import InstallUnit, RemoveUnit

UNIT = """\
# Made by Overweave: this host reaches its own containers on network {name}.
[Unit]
Description=Overweave: way of this host to its own containers on network {name}
Wants=network-online.target
After=network-online.target docker.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStartPre=-/bin/sh -c 'ip link delete {device} 2> /dev/null'
ExecStart=/bin/sh -ec '{commands}'
ExecStop=-/bin/sh -c 'ip link delete {device}'

[Install]
WantedBy=multi-user.target
"""


def device_of(network: str) -> str:
    """The name of a network's shim, no longer than the kernel takes."""
    return f"ow-{hashlib.sha256(network.encode()).hexdigest()[:8]}"


def unit(network: WantedNetwork, host: str) -> str:
    device, parent = device_of(network.name), network.parents[host]
    mode = network.mode or DEFAULT_MODES[network.driver]
    commands = [f"ip link add {device} link {parent} type {network.driver} mode {mode}"]
    commands += [f"ip address add {subnet.shims[host]}/32 dev {device}" for subnet in network.subnets]
    commands.append(f"ip link set {device} up")
    # `add` fails where somebody else has a route to this range; `replace` would take it.
    commands += [
        f"ip route add {subnet.ranges[host]} dev {device} src {subnet.shims[host]}"
        for subnet in network.subnets
    ]
    return UNIT.format(name=network.name, device=device, commands="; ".join(commands))


def path_of(network: str) -> str:
    return f"{UNITS}/{unit_of(network)}"


def install(network: WantedNetwork, host: HostFacts, *, recreated: bool) -> list[InstallUnit]:
    """``recreated``: the same plan creates the network, maybe with the parent interface."""
    wanted, existing = unit(network, host.name), host.notes.shims.get(network.name, "")
    runs = network.name in host.notes.run
    if existing == wanted and runs and not recreated:
        return []
    why = "it lets the host reach its own containers"
    if existing and existing != wanted:
        why = "it differs from the wanted one"
    elif existing and not runs:
        why = "it does not run"
    path = path_of(network.name)
    previous = {path: existing} if existing else {}
    return [InstallUnit(host.name, why, unit_of(network.name), {path: wanted}, previous)]


def remove(network: str, host: str, why: str) -> RemoveUnit:
    return RemoveUnit(host, why, unit_of(network), (path_of(network),))
