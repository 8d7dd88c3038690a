"""Writes an inventory that people can build on: what was asked for, with remarks from what the hosts say.

It has the order of inventory/example.yml. Defaults are commented out, with the values that they
have on these hosts. If they were set, the inventory would keep them even when the hosts change.
"""

from __future__ import annotations

import json
import textwrap
from collections.abc import Container, Iterator, Mapping
from dataclasses import fields, replace

from overweave.backends.choice import FleetBackendSupport, HostBackendSupport, assess_backend_support
from overweave.core.errors import Refused
from overweave.core.model import (
    DEFAULT_STORE_IMAGES,
    DEFAULT_STORE_PORTS,
    BackupSchedule,
    Fleet,
    Host,
    Images,
    Network,
    Store,
    Swarm,
)
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.advertise import Advertise
from overweave.inventory.yaml_text import drop_comments
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts

from .given_inventory import access_to_inventory_keys, find_common_values
from .yaml_values import format_yaml_value

COMMENT_COLUMN = 30
"""The column where remarks begin, as in the example."""
LINE_WIDTH = 110
HEADER = """\
# An Overweave inventory, made by `overweave init` from facts about its hosts. Lines that are commented out
# show the defaults on these hosts. `overweave inventory-example` shows all keys.
# Use it with `overweave deploy-overlay --inventory FILE`, or set OVERWEAVE_INVENTORY.
"""
SHORT_HEADER = "# Saved by `overweave up`. `overweave inventory-example` shows all keys.\n"


def format_new_inventory(wanted: Fleet, resolved: Fleet, facts: FleetFacts) -> str:
    """Return the commented YAML inventory that `overweave init` writes.

    ``wanted`` is the fleet as requested, without a `networks:` list. ``facts`` is the state read from its
    hosts. ``resolved`` is the same fleet with its backend, store servers and swarm managers chosen.
    """
    return HEADER + "\n".join(_format_inventory_lines(wanted, resolved, facts)) + "\n"


def format_short_inventory(wanted: Fleet, resolved: Fleet, facts: FleetFacts) -> str:
    """Return the inventory that `overweave up` saves: the settings of `format_new_inventory` alone."""
    return SHORT_HEADER + drop_comments(format_new_inventory(wanted, resolved, facts))


def _format_inventory_lines(wanted: Fleet, resolved: Fleet, facts: FleetFacts) -> Iterator[str]:
    """Yield the YAML lines of a new inventory. ``wanted`` is the fleet as requested, and ``resolved`` has
    the automatic choices filled in."""
    backends = assess_backend_support(wanted, facts.hosts)
    common = find_common_values([access_to_inventory_keys(host.access) for host in wanted.hosts])
    if common:
        yield "\nssh:"
        for name, value in common.items():
            yield _append_comment(f"  {name}: {format_yaml_value(value)}", "the same for all hosts")
    yield "\nhosts:"
    # A tunnel has addresses of its own, and the inventory names those below it.
    advertise_by_host, refused = choose_underlay_addresses(
        facts.with_fleet(replace(wanted, tunnel=resolved.tunnel))
    )
    refusal_by_host = {refusal.host: refusal for refusal in refused}
    for host, ability in zip(wanted.hosts, backends.hosts, strict=True):
        advertise = advertise_by_host.get(host.name, refusal_by_host.get(host.name))
        yield from _format_host_section(host, ability, facts, common, advertise, resolved)
    yield ""
    yield _append_comment(f"backend: {wanted.backend}", _describe_backend_choice(wanted, backends))
    yield "\nnetwork:"
    yield from _format_network_section(wanted.network, advertise_by_host)
    backend_sections = (_format_store_section(wanted, resolved), _format_swarm_section(wanted, resolved))
    for section in (
        _format_tunnel_section(resolved),
        *backend_sections,
        _format_images_section(wanted.images),
    ):
        yield from ("", *section)
    other_overlays = sorted(
        {line for host in wanted.hosts for line in _describe_other_overlays(host.name, facts, wanted)}
    )
    if other_overlays:
        yield (
            "\n# Overlays that are there already, and are left alone; `overweave networks` shows all "
            "networks:"
        )
        yield from (f"#   {line}" for line in other_overlays)


def _format_host_section(
    host: Host,
    ability: HostBackendSupport,
    facts: FleetFacts,
    common_keys: Container[str],
    advertise: Advertise | Refused | None,
    resolved: Fleet,
) -> Iterator[str]:
    """Yield the commented YAML lines of one host. ``common_keys`` are ssh settings that are written once for
    all hosts."""
    yield _append_comment(f"  {format_yaml_value(host.name)}:", _describe_engine(ability, facts))
    yield _append_comment(f"    address: {format_yaml_value(host.access.address)}", "how ssh reaches it")
    for key, value in access_to_inventory_keys(host.access).items():
        if key not in common_keys:
            yield f"    {key}: {format_yaml_value(value)}"
    yield from _format_advertise_line(host, advertise)
    roles, in_swarm = resolved.host(host.name), bool(resolved.managers)
    yield from _format_role_line(
        "store", host.store, roles.store and not in_swarm, "a server of the cluster store"
    )
    yield from _format_role_line(
        "manager", host.manager, roles.manager and in_swarm, "a manager of the swarm"
    )
    if host.endpoint:
        yield _append_comment(
            f"    endpoint: {format_yaml_value(host.endpoint)}", "of its tunnel, as it was given"
        )
    zone_comment = "hosts of one zone fail together"
    if host.zone:
        yield _append_comment(f"    zone: {format_yaml_value(host.zone)}", zone_comment)
    else:
        yield _append_comment(
            "    # zone: rack1", f"{zone_comment}, and servers are spread over zones: no host knows its own"
        )


def _describe_engine(ability: HostBackendSupport, facts: FleetFacts) -> str:
    engine = facts.hosts[ability.host].engine
    if not isinstance(engine, Engine):
        return f"no Docker: {ability.cannot.get('consul', '')}"
    parts = [f"Docker {engine.version}", *([] if engine.running else ["which is DOWN"])]
    parts += [f"uses {ability.uses}"] if ability.uses else []
    parts += [
        f"can't have {backend}: {reason.removeprefix(f'Docker {engine.version}, ')}"
        for backend, reason in ability.cannot.items()
    ]
    return to_safe_line(", ".join(parts), 300)


def _format_advertise_line(host: Host, chosen: Advertise | Refused | None) -> Iterator[str]:
    """Yield the host's `advertise:` line: as configured, or commented out with the address chosen or why none
    could be."""
    purpose = "what faces the other hosts"
    if host.advertise is not None:
        yield _append_comment(
            f"    advertise: {format_yaml_value(host.advertise)}", f"{purpose}, as it was given"
        )
    elif isinstance(chosen, Advertise):
        yield _append_comment(
            f"    # advertise: {chosen.address}",
            f"{purpose}: {chosen.interface}, MTU {chosen.mtu}; {chosen.why}",
        )
    elif chosen is not None:
        yield _append_comment("    # advertise: eth1", f"TO BE DECIDED: {chosen.message}: {chosen.hint}")


def _format_role_line(key: str, is_requested: bool, is_auto_chosen: bool, role: str) -> Iterator[str]:
    """Yield the YAML line for a host's role, such as manager: active if requested, commented out if chosen
    automatically."""
    if is_requested:
        yield _append_comment(f"    {key}: true", f"{role}, as it was given")
    elif is_auto_chosen:
        yield _append_comment(f"    # {key}: true", f"{role}: chosen by itself")


def _describe_backend_choice(wanted: Fleet, abilities: FleetBackendSupport) -> str:
    alternative = "or a backend's name to decide; "
    warning = "" if abilities.fits else "; NOT all hosts can have that: see above"
    if wanted.backend != "auto":
        return f"as it was given{warning}"
    return f"{alternative}auto takes {abilities.chosen} here: {abilities.why}{warning}"


def _format_network_section(network: Network, advertise_by_host: Mapping[str, Advertise]) -> Iterator[str]:
    yield f"  name: {format_yaml_value(network.name)}"
    yield _append_comment(
        f"  subnet: {network.subnet}", "must not overlap a route or a docker network of any host"
    )
    smallest = min(advertise_by_host.values(), key=lambda advertise: advertise.mtu, default=None)
    remark = "of the UNDERLAY; plain VXLAN takes 50 of it"
    if network.mtu is not None:
        yield _append_comment(f"  mtu: {network.mtu}", remark)
    elif smallest is not None:
        yield _append_comment(
            f"  # mtu: {smallest.mtu}",
            f"{remark}. The smallest of the advertise interfaces",
        )
    if network.options:
        yield _append_comment(
            f"  options: {format_yaml_value(dict(network.options))}", "of the overlay driver"
        )


def _format_tunnel_section(resolved: Fleet) -> Iterator[str]:
    """Yield the YAML lines of the `underlay:` section, which configures WireGuard. A tunnel that the hosts
    already have is included, even if not requested."""
    purpose = "a tunnel between the hosts, with the whole overlay inside"
    if resolved.tunnel is None and resolved.declines_tunnel:
        yield _append_comment("underlay: unencrypted", "no tunnel, even between public addresses")
        return
    if resolved.tunnel is None:
        yield _append_comment("# underlay: wireguard", f"{purpose}; the default between public addresses")
        return
    yield _append_comment("underlay:", purpose)
    yield "  kind: wireguard"
    yield _append_comment(f"  port: {resolved.tunnel.port}", "UDP")
    if resolved.tunnel.subnet:
        yield _append_comment(f"  subnet: {resolved.tunnel.subnet}", "of the hosts' addresses in the tunnel")


def _format_store_section(wanted: Fleet, resolved: Fleet) -> Iterator[str]:
    store, resolved_store = wanted.store, resolved.store
    keys = _collect_store_keys(store, wanted.backend)
    if keys:
        yield "store:"
        for key, (value, remark) in keys.items():
            yield _append_comment(f"  {key}: {format_yaml_value(value)}", remark)
        return
    servers_comment = (
        "" if resolved.managers else f"{len(resolved.servers)} of {len(resolved.hosts)} hosts run one"
    )
    yield _append_comment("# store:", "a swarm has none" if resolved.managers else "")
    yield _append_comment(f"#   kind: {resolved_store.kind}", "what all engines can have")
    yield _append_comment(f"#   image: {resolved_store.image}", "hosts without a registry: see `images`")
    yield _append_comment(f"#   servers: {len(resolved.servers) or 3}", servers_comment)
    yield _append_comment("#   backup: {every: daily, keep: 7}", "made by each host with a server, by itself")


def _collect_store_keys(store: Store, backend: str) -> dict[str, tuple[object, str]]:
    """Return the inventory keys that configure this store, each with its value and a comment."""
    keys: dict[str, tuple[object, str]] = {}
    if store.external:
        keys["external"] = (store.external_endpoint, "a store that somebody else runs")
    else:
        if store.decided:
            keys["kind"] = (store.kind, "as it was given")
        if store.image != DEFAULT_STORE_IMAGES[store.kind]:
            keys["image"] = (store.image, "hosts without a registry: see `images`")
        if store.port != DEFAULT_STORE_PORTS[store.kind]:
            keys["port"] = (store.port, "HTTP, on loopback alone")
    simple_keys = {"servers": "hosts that run one", "tls": "", "run_as": "", "options": ""}
    for key, remark in simple_keys.items():
        value = getattr(store, key)
        if value != getattr(Store(), key):
            keys[key] = (dict(value) if isinstance(value, Mapping) else value, remark)
    if changed := _find_non_default_fields(store.backup):
        keys["backup"] = (changed, "made by each host with a server, by itself")
    # A backend that is named has already decided the kind.
    return {} if set(keys) == {"kind"} and backend == store.kind else keys


def _format_swarm_section(wanted: Fleet, resolved: Fleet) -> Iterator[str]:
    if keys := _find_non_default_fields(wanted.swarm):
        yield "swarm:"
        yield from (f"  {key}: {format_yaml_value(value)}" for key, value in keys.items())
        return
    managers_comment = (
        f"{len(resolved.managers)} of {len(resolved.hosts)} hosts are managers" if resolved.managers else ""
    )
    yield _append_comment("# swarm:", "" if resolved.managers else "not used by a store")
    yield _append_comment(f"#   managers: {len(resolved.managers) or 3}", managers_comment or "an odd number")
    yield _append_comment("#   port: 4789", "UDP, of VXLAN; another one needs Docker 19.03")


def _format_images_section(images: Images) -> Iterator[str]:
    purpose = "of anchors and probes; default: each host makes its own"
    if images == Images():
        yield "# images:"
        yield _append_comment(f"#   probe: {images.busybox}", purpose)
        yield _append_comment("#   archives: {}", "for hosts without a registry: image -> file")
        return
    yield "images:"
    if images.probe != Images.probe:
        yield _append_comment(f"  probe: {format_yaml_value(images.probe)}", purpose)
    if images.archives:
        yield _append_comment("  archives:", "for hosts without a registry: image -> file")
    for image, archive in images.archives.items():
        optional_keys = {"entrypoint": list(archive.entrypoint), "command": list(archive.command)}
        spec = {"path": str(archive.path.absolute())} | {
            key: value for key, value in optional_keys.items() if value
        }
        yield f"    {json.dumps(image)}: {format_yaml_value(spec if len(spec) > 1 else spec['path'])}"


def _describe_other_overlays(host: str, facts: FleetFacts, wanted: Fleet) -> Iterator[str]:
    """Yield a line for each overlay network on the host, except the fleet's main network and the swarm's
    ingress network."""
    for network in facts.hosts[host].networks:
        if network.driver == "overlay" and network.name != wanted.network.name and not network.is_ingress:
            yield to_safe_line(f"{network.name} {', '.join(network.subnets)} ({network.scope})", 200)


def _append_comment(line: str, comment: str) -> str:
    """Return the line with an aligned comment. A long comment continues below, in the same column."""
    width = max(40, LINE_WIDTH - max(COMMENT_COLUMN, len(line) + 1) - 2)
    pieces = textwrap.wrap(to_safe_line(comment, 600), width, break_on_hyphens=False)
    return f"{line:<{COMMENT_COLUMN - 1}} # " + f"\n{'':<{COMMENT_COLUMN}}# ".join(pieces) if pieces else line


def _find_non_default_fields(settings: BackupSchedule | Swarm) -> dict[str, object]:
    return {f.name: value for f in fields(settings) if (value := getattr(settings, f.name)) != f.default}
