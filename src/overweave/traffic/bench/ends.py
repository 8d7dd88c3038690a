"""Where a benchmark runs on a host: in its own network, and in that of the container that Overweave keeps on
the overlay."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Address
from typing import Any

from overweave.core.command import query_script
from overweave.core.errors import OverweaveError, Refused
from overweave.core.frozen import frozen
from overweave.core.ip import get_vxlan_overhead
from overweave.core.model import Fleet
from overweave.core.protocols import Reader
from overweave.fleet.interface.advertise import Advertise
from overweave.network.planning import anchor
from overweave.network.underlay.tunnel_interface import is_userspace_tunnel
from overweave.remote.facts.base.parsing import require_text, require_uint
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.net import namespaces

from .figures import KERNEL, USER_SPACE, EgressDevice
from .limits import parse_ethtool_features

ETHTOOL_FEATURES_SCRIPT = 'command -v ethtool >/dev/null && ethtool -k "$1"'


@frozen
class BenchEnd:
    """The addresses and the interface with which one host takes part in a benchmark.

    - ``outer``: the host's own address.
    - ``inner``: the address of its container on the overlay.
    - ``pid``: a process in that container's network namespace.
    - ``device``: the interface by which the host's packets leave.
    """

    outer: str
    inner: str
    pid: int
    device: EgressDevice


def _make_no_anchor_error(fleet: Fleet, host: str) -> Refused:
    """Return the error for a host that lacks Overweave's idle anchor container, in whose network namespace
    the benchmark runs."""
    return Refused(
        f"no container of Overweave runs on network {fleet.network.name} here",
        host=host,
        hint="`overweave deploy-overlay` makes one on every host; --network NAME measures another network",
    )


def find_bench_end(reader: Reader, fleet: Fleet, facts: HostFacts, advertise: Advertise) -> BenchEnd:
    """Gather what a benchmark needs on one host: its address and interface, and the address and PID of the
    idle anchor container that keeps it on the overlay.

    Raises `Refused` if that container does not run.
    """
    name, network = reader.host.name, fleet.network.name
    container = next((c for c in anchor.find_anchors(fleet, facts.engine) if c.running), None)
    if container is None:
        raise _make_no_anchor_error(fleet, name)
    try:
        pid, overlay_address = parse_pid_and_address(reader.engine.container(container.name), network)
    except (ValueError, LookupError, TypeError, AttributeError) as e:
        raise OverweaveError(
            f"the engine's answer about container {container.name} is malformed: {e}",
            host=name,
            hint=f"see `docker inspect {container.name}` on the host",
        ) from e
    if not pid or not overlay_address:
        raise _make_no_anchor_error(fleet, name)
    netns_path = f"/proc/{pid}/ns/net"
    question = namespaces.build_namespace_query(netns_path)
    links, offloads = reader.ask(question.query, query_script(ETHTOOL_FEATURES_SCRIPT, advertise.interface))
    space = namespaces.parse_namespaces(links, question.mark).get(netns_path)
    link = space.interface("", overlay_address) if space else None
    if link is None:
        raise _make_no_anchor_error(fleet, name)
    enabled = parse_ethtool_features(offloads.stdout) if offloads.ok else None
    tunnel = "" if not fleet.tunnel else USER_SPACE if is_userspace_tunnel(facts) else KERNEL
    overhead = get_vxlan_overhead(advertise.address)
    device = EgressDevice(advertise.interface, advertise.mtu, link.mtu, enabled, tunnel, overhead)
    return BenchEnd(advertise.address, overlay_address, pid, device)


def parse_pid_and_address(raw: Mapping[str, Any], network: str) -> tuple[int, str]:
    """Return a container's pid and its address on a network, or 0 and "" if it has none. Raises `ValueError`
    or a similar error for malformed data."""
    networks = raw["NetworkSettings"]["Networks"] or {}
    address = require_text((networks.get(network) or {}).get("IPAddress") or "")
    return require_uint(raw["State"]["Pid"]), str(IPv4Address(address)) if address else ""
