"""Vxlan devices and overlay namespaces that a killed engine has left behind, and other programs' devices.

The kernel allows one device for each VNI and port in a namespace that sends. While an old one is there, the
engine can't create its own: ``error creating vxlan interface: file exists`` (libnetwork#1765).
"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.checks.preflight.foreign_vxlan import format_vni_conflict_fix, map_vnis_to_networks
from overweave.core.findings import error
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.network.underlay.addresses import get_vxlan_port
from overweave.remote.facts.live import Live
from overweave.remote.facts.net.namespaces import Link, find_newest_namespace
from overweave.remote.facts.net.vxlan_devices import LIBNETWORK_DEVICE_NAME
from overweave.remote.steps import RemoveVxlan, Step

from .engines import plan_engine_restart

BLOCKED_JOIN_IMPACT = (
    "containers on this host can't join: error creating vxlan interface: file exists (libnetwork#1765)"
)
REMOVE_HINT = "`overweave repair` removes it"


def check_leftover_devices(live: Live, places: Places) -> Iterator[Fault]:
    """Report VXLAN devices that block an overlay by holding its VNI and UDP port, in a host's root or
    named network namespaces. Only unused devices that Docker left behind get a removal step."""
    networks = {s.vni: n.name for n in live.networks.values() for s in n.subnets}
    networks |= map_vnis_to_networks(live.facts)
    port = get_vxlan_port(live.facts)
    for host, live_host in live.hosts.items():
        for namespace in (*([live_host.host] if live_host.host else []), *live_host.named.values()):
            path = namespace.name if namespace.name.startswith("/") else ""
            location = f" in {path}" if path else ""
            if any(namespace.inode == other.inode for other in live_host.docker.values()):
                continue
            for link in namespace.vxlans():
                if link.vni not in networks or link.port != port:
                    continue
                message = (
                    f"vxlan device {link.name}{location} has VNI {link.vni} of network {networks[link.vni]}"
                )
                if _is_used(link) or not LIBNETWORK_DEVICE_NAME.fullmatch(link.name):
                    fix = format_vni_conflict_fix(live.facts, link.name)
                    if not _is_used(link):
                        nsenter_prefix = f"nsenter --net={path} " if path else ""
                        fix += f". If nobody needs the device: `{nsenter_prefix}ip link del {link.name}`"
                    yield Fault(error("vxlan.left", message, matters=BLOCKED_JOIN_IMPACT, fix=fix, host=host))
                else:
                    finding = error(
                        "vxlan.left", message, matters=BLOCKED_JOIN_IMPACT, fix=REMOVE_HINT, host=host
                    )
                    yield Fault(finding, (RemoveVxlan(host, message, path, link.name, link.vni),))


def check_leftover_namespaces(live: Live, places: Places) -> Iterator[Fault]:
    """Report Docker's overlay network namespaces that no container uses, for example because the network
    is gone or has a newer namespace.

    The repair removes the namespace. But if a network's current namespace lacks its VXLAN device, the
    repair restarts Docker, which otherwise keeps failing with that namespace (measured).
    """
    for host, live_host in live.hosts.items():
        engine = live.facts.engines.get(host)
        if live_host.attachments is None or live.records is None or engine is None or engine.swarm:
            continue
        network_names = {n.id: n.name for n in engine.networks} | {
            n.id: n.name for n in live.networks.values()
        }
        for name, namespace in live_host.docker.items():
            # Without its network's ID, nothing shows that a namespace is left over.
            if not namespace.network or any(link.kind == "veth" for link in namespace.links):
                continue
            network = next((id_ for id_ in network_names if namespace.belongs_to(id_)), "")
            is_newest = not network or find_newest_namespace(live_host.docker, network) is namespace
            if is_newest and any(a.running and a.network == network for a in live_host.attachments):
                continue
            device = next(iter(namespace.vxlans()), None)
            described = (
                f"namespace {name} of "
                f"{f'network {network_names[network]}' if network else 'a network that is gone'}"
            )
            steps: tuple[Step, ...]
            if network and is_newest and device is None:
                message = f"{described} is incomplete, and has no container"
                fix, steps = plan_engine_restart(live, host, message, engine)
            else:
                message = f"{described} {'has no container' if is_newest else 'is beside a newer one'}"
                vni = device.vni if device else 0
                name = device.name if device else ""
                steps = (RemoveVxlan(host, message, namespace.path, name, vni, with_namespace=True),)
                fix = REMOVE_HINT
            yield Fault(
                error("vxlan.namespace", message, matters=BLOCKED_JOIN_IMPACT, fix=fix, host=host), steps
            )


def _is_used(link: Link) -> bool:
    """Return whether a network device has an address, or a master such as a bridge."""
    return bool(link.master or link.addresses)
