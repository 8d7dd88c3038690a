"""Vxlan devices and overlay namespaces that a killed engine has left behind, and other programs' devices.

The kernel allows one device for each VNI and port in a namespace that sends. While an old one is there, the
engine can't create its own: ``error creating vxlan interface: file exists`` (libnetwork#1765).
"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import error
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.preflight.foreign_vxlan import networks_by_vni, remedy
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import FOLDER, Link, belongs, newest
from overweave.remote.facts.vxlan_devices import LIBNETWORKS
from overweave.remote.steps import RemoveVxlan, Step

from .engines import restart_step
from .fault import Fault
from .places import Places

BLOCKS = "containers on this host can't join: error creating vxlan interface: file exists (libnetwork#1765)"
REMOVES = "`fab repair` removes it"


def devices(live: Live, places: Places) -> Iterator[Fault]:
    """Devices in the host's own namespace or in a named one, with the VNI and port of a network. Only those
    that an engine has left are removed."""
    networks = {s.vni: n.name for n in live.networks.values() for s in n.subnets}
    networks |= networks_by_vni(live.facts)
    port = vxlan_port(live.facts)
    for host, live_host in live.hosts.items():
        for space in (*([live_host.host] if live_host.host else []), *live_host.named.values()):
            path = space.name if space.name.startswith("/") else ""
            where = f" in {path}" if path else ""
            if any(space.inode == other.inode for other in live_host.docker.values()):
                continue
            for link in space.vxlans():
                if link.vni not in networks or link.port != port:
                    continue
                seen = f"vxlan device {link.name}{where} has VNI {link.vni} of network {networks[link.vni]}"
                if _is_used(link) or not LIBNETWORKS.fullmatch(link.name):
                    fix = remedy(live.facts, link.name)
                    if not _is_used(link):
                        inside = f"nsenter --net={path} " if path else ""
                        fix += f". If nobody needs the device: `{inside}ip link del {link.name}`"
                    yield Fault(error("vxlan.left", seen, matters=BLOCKS, fix=fix, host=host))
                else:
                    finding = error("vxlan.left", seen, matters=BLOCKS, fix=REMOVES, host=host)
                    yield Fault(finding, (RemoveVxlan(host, seen, path, link.name, link.vni),))


def namespaces(live: Live, places: Places) -> Iterator[Fault]:
    """An overlay's namespace in Docker's folder with no container in it.

    It was left behind if its network is gone, or has a newer namespace. Without a vxlan device it is only
    half made: whatever the first cause was, the engine goes on failing with it until it restarts (measured).
    """
    for host, live_host in live.hosts.items():
        engine = live.facts.engines.get(host)
        if live_host.attachments is None or live.records is None or engine is None or engine.swarm:
            continue
        known = {n.id: n.name for n in engine.networks} | {n.id: n.name for n in live.networks.values()}
        for name, space in live_host.docker.items():
            if any(link.kind == "veth" for link in space.links):
                continue
            network = next((id_ for id_ in known if belongs(name, id_)), "")
            last = not network or newest(live_host.docker, network) is space
            if last and any(a.running and a.network == network for a in live_host.attachments):
                continue
            device = next(iter(space.vxlans()), None)
            described = (
                f"namespace {name} of {f'network {known[network]}' if network else 'a network that is gone'}"
            )
            steps: tuple[Step, ...]
            if network and last and device is None:
                seen = f"{described} is incomplete, and has no container"
                fix, steps = restart_step(live, host, seen, engine)
            else:
                seen = f"{described} {'has no container' if last else 'is beside a newer one'}"
                path = f"{FOLDER}/{name}"
                vni = device.vni if device else 0
                name = device.name if device else ""
                steps = (RemoveVxlan(host, seen, path, name, vni, with_namespace=True),)
                fix = REMOVES
            yield Fault(error("vxlan.namespace", seen, matters=BLOCKS, fix=fix, host=host), steps)


def _is_used(link: Link) -> bool:
    return bool(link.master or link.addresses)
