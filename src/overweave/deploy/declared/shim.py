"""The shim: a host's own interface on a macvlan or ipvlan network, by which it reaches its own containers.
Pure.

The kernel passes nothing between such a container's interface and its parent. A systemd unit creates the shim
at each boot, and removes it when it is stopped.
"""

from __future__ import annotations

import hashlib

from overweave.core.declared_networks import DEFAULT_MODES, WantedNetwork
from overweave.core.shell_starts import is_as_wanted
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.declared_networks import UNITS_FOLDER, make_shim_unit_name
from overweave.remote.steps import InstallUnit, RemoveUnit

UNIT_TEMPLATE = """\
# Made by Overweave: this host reaches its own containers on network {name}.
[Unit]
Description=Overweave: way of this host to its own containers on network {name}
Wants=network-online.target
After=network-online.target docker.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStartPre=-/usr/bin/env sh -c 'ip link delete {device} 2> /dev/null'
ExecStart=/usr/bin/env sh -ec '{commands}'
ExecStop=-/usr/bin/env sh -c 'ip link delete {device}'

[Install]
WantedBy=multi-user.target
"""


def derive_shim_device_name(network: str) -> str:
    """Return the name of the host's own interface (shim) on a macvlan or ipvlan network. It is a hash, to fit
    the kernel's length limit."""
    return f"ow-{hashlib.sha256(network.encode()).hexdigest()[:8]}"


def render_shim_unit(network: WantedNetwork, host: str) -> str:
    """Return the systemd unit that creates the macvlan or ipvlan interface (shim) and routes through which a
    host reaches its own containers."""
    device, parent = derive_shim_device_name(network.name), network.parents[host]
    mode = network.mode or DEFAULT_MODES[network.driver]
    commands = [f"ip link add {device} link {parent} type {network.driver} mode {mode}"]
    commands += [f"ip address add {subnet.shims[host]}/32 dev {device}" for subnet in network.subnets]
    commands.append(f"ip link set {device} up")
    # `add` fails where somebody else has a route to this range; `replace` would take it.
    commands += [
        f"ip route add {subnet.ranges[host]} dev {device} src {subnet.shims[host]}"
        for subnet in network.subnets
    ]
    return UNIT_TEMPLATE.format(name=network.name, device=device, commands="; ".join(commands))


def get_shim_unit_path(network: str) -> str:
    """Return the path of the systemd unit that creates the host's own interface on a macvlan or ipvlan
    network."""
    return f"{UNITS_FOLDER}/{make_shim_unit_name(network)}"


def plan_shim_install(network: WantedNetwork, host: HostFacts, *, recreated: bool) -> list[InstallUnit]:
    """Plan installing the systemd unit that creates the host's own interface (shim) on a macvlan or ipvlan
    network, unless the unit is up to date and running.

    ``recreated`` says that the same plan creates the network. The unit is then installed anyway, because
    the parent interface may be new.
    """
    wanted, existing = render_shim_unit(network, host.name), host.notes.shims.get(network.name, "")
    is_running = network.name in host.notes.run
    if is_as_wanted(existing, wanted) and is_running and not recreated:
        return []
    why = "it lets the host reach its own containers"
    if existing and existing != wanted:
        why = "it differs from the wanted one"
    elif existing and not is_running:
        why = "it does not run"
    path = get_shim_unit_path(network.name)
    previous = {path: existing} if existing else {}
    return [InstallUnit(host.name, why, make_shim_unit_name(network.name), {path: wanted}, previous)]


def plan_shim_removal(network: str, host: str, why: str) -> RemoveUnit:
    """Return the step that removes the host's own interface on a macvlan or ipvlan network, with its systemd
    unit."""
    return RemoveUnit(host, why, make_shim_unit_name(network), (get_shim_unit_path(network),))
