"""Containers that have lost a network: stopped ones can't start, running ones lack the overlay."""

from __future__ import annotations

import re
from collections.abc import Iterator
from shlex import quote

from overweave.core.findings import error, warning
from overweave.core.printable import one_line
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.network import users_containers
from overweave.overlay.occupied import users_on
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.live import Live

from .fault import Fault
from .places import Places

ALWAYS = ("bridge", "host", "none")
"""Every engine recreates these networks when it starts, and containers find them by name."""
TASK = re.compile(r"\.[a-z0-9]{25}$")
"""How the name of a container ends that a swarm's service made. The swarm replaces such a container
itself."""


def without_network(live: Live, places: Places) -> Iterator[Fault]:
    """An error if the network is one of the fleet's. Without a store or managers, engines don't list
    overlays, so nobody can tell."""
    if live.records is None:
        return
    existing = {network.id for host in live.facts.hosts.values() for network in host.networks}
    existing |= live.records.networks.keys()
    ours = {live.fleet.network.name, *(network.name for network in live.fleet.networks or ())}
    for host, live_host in live.hosts.items():
        for attachment in live_host.attachments or ():
            if _may_be_started(attachment) and attachment.network not in existing:
                make = error if attachment.network_name in ours else warning
                seen = (
                    f"{attachment.container} is stopped and can't start: its network "
                    f"{attachment.network_name} is gone"
                )
                anew = live.facts.hosts[host].network(attachment.network_name) is not None
                yield Fault(make("containers.network", seen, fix=_fix(attachment, anew=anew), host=host))


def _fix(attachment: Attachment, *, anew: bool) -> str:
    """``anew``: another network has that name now. A container remembers its network by id."""
    name, container = attachment.network_name, attachment.container
    if not anew:
        return f"recreate {name} and run this again, or remove the container: `docker rm {container}`"
    return (
        f"a new network has that name: `docker network disconnect -f {name} {container}`, then `docker "
        f"network connect {name} {container}`, with --ip and --alias as they were"
    )


def _may_be_started(attachment: Attachment) -> bool:
    """Whether somebody may want to start it. A container that never ran has no network id yet."""
    return (
        not attachment.running
        and attachment.network != ""
        and attachment.network_name not in ALWAYS
        and TASK.search(attachment.container) is None
    )


def without_overlay(live: Live, places: Places) -> Iterator[Fault]:
    """When an engine leaves its swarm, its running containers lose the swarm's networks. They don't get them
    back when the engine joins again, nor when they restart (20.10)."""
    name = live.fleet.network.name
    for host, engine in live.facts.engines.items():
        for container in users_containers(engine) if engine.network(name) else ():
            fact = engine.container(container)
            if fact is not None and fact.mode == name and not fact.networks:
                seen = f"{container} runs without its network {name}: the host has left the swarm since"
                fix = f"`docker network connect {name} {container}` there, with --ip and --alias as they were"
                yield Fault(error("containers.unplugged", seen, fix=fix, host=host))


def check_network_modes(live: Live, places: Places) -> Iterator[Fault]:
    """Find containers that have moved to our network from one that is gone. At each start, the engine looks
    for the network with which a container was created."""
    ours = live.fleet.network.name
    known = [network for host in live.facts.hosts.values() for network in host.networks]
    if backend_of(live.fleet).hides_networks(live.facts):
        return
    for host, engine in live.facts.engines.items():
        # A worker lists only the swarm's networks that it uses.
        networks = [*engine.networks, *(network for network in known if network.scope != "local")]
        for one in users_on(engine, ours):
            exists = any(one.mode == network.name or network.id.startswith(one.mode) for network in networks)
            if not exists and one.mode not in ("default", *ALWAYS, *one.networks):
                mode = quote(one_line(one.mode, 100))
                seen = f"{one.name} can't start again: it was created on network {mode}, which is gone"
                fix = f"`docker network create --internal {mode}` there lets it start; then recreate it"
                yield Fault(error("containers.mode", seen, fix=fix, host=host))
