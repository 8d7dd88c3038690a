"""Where a benchmark runs on a host: in its own network, and in that of the container that Overweave keeps on
the overlay."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Address
from typing import Any

from overweave.core.command import query_script
from overweave.core.errors import OverweaveError, Refused
from overweave.core.frozen import frozen
from overweave.core.ip import vxlan_overhead
from overweave.core.model import Fleet
from overweave.core.protocols import Reader
from overweave.overlay import anchor
from overweave.overlay.addresses import Advertise
from overweave.overlay.tunnel.interface import in_user_space
from overweave.remote.facts import namespaces
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.parsing import text, whole

from .figures import KERNEL, USER_SPACE, Device
from .limits import features

FEATURES = 'command -v ethtool >/dev/null && ethtool -k "$1"'


@frozen
class End:
    """``outer`` is the host's address on the underlay, ``inner`` the container's on the overlay. ``pid`` is a
    process in the container's network."""

    outer: str
    inner: str
    pid: int
    device: Device


def _no_anchor(fleet: Fleet, host: str) -> Refused:
    return Refused(
        f"no container of Overweave runs on network {fleet.network.name} here",
        host=host,
        hint="`fab deploy-overlay` makes one on every host; --network NAME measures another network",
    )


def find_ends(reader: Reader, fleet: Fleet, facts: HostFacts, advertise: Advertise) -> End:
    """Raises `Refused` if the host has no running anchor."""
    name, network = reader.host.name, fleet.network.name
    container = next((c for c in anchor.existing_anchors(fleet, facts.engine) if c.running), None)
    if container is None:
        raise _no_anchor(fleet, name)
    try:
        pid, inner = container_end(reader.engine.container(container.name), network)
    except (ValueError, LookupError, TypeError, AttributeError) as e:
        raise OverweaveError(
            f"the engine's answer about container {container.name} is malformed: {e}",
            host=name,
            hint=f"see `docker inspect {container.name}` on the host",
        ) from e
    if not pid or not inner:
        raise _no_anchor(fleet, name)
    place = f"/proc/{pid}/ns/net"
    question = namespaces.ask(place)
    links, offloads = reader.ask(question.query, query_script(FEATURES, advertise.interface))
    space = namespaces.parse_namespaces(links, question.mark).get(place)
    link = space.interface("", inner) if space else None
    if link is None:
        raise _no_anchor(fleet, name)
    enabled = features(offloads.stdout) if offloads.ok else None
    tunnel = "" if not fleet.tunnel else USER_SPACE if in_user_space(facts) else KERNEL
    overhead = vxlan_overhead(advertise.address)
    device = Device(advertise.interface, advertise.mtu, link.mtu, enabled, tunnel, overhead)
    return End(advertise.address, inner, pid, device)


def container_end(raw: Mapping[str, Any], network: str) -> tuple[int, str]:
    """Process and address of a container on a network; 0 and "" if it has none. Raises `ValueError` and
    the like if the answer makes no sense."""
    networks = raw["NetworkSettings"]["Networks"] or {}
    address = text((networks.get(network) or {}).get("IPAddress") or "")
    return whole(raw["State"]["Pid"]), str(IPv4Address(address)) if address else ""
