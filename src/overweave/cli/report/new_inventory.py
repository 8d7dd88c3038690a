"""Writes an inventory that people can build on: what was asked for, with remarks from what the hosts say.

It has the order and the words of inventory/example.yml. Defaults are commented out, with the values that they
have on these hosts. If they were set, the inventory would keep them even when the hosts change.
"""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Container, Iterator, Mapping
from dataclasses import fields, replace
from ipaddress import IPv4Network
from pathlib import Path

from overweave.backends.choice import Abilities, Ability, abilities
from overweave.core.errors import Refused
from overweave.core.model import IMAGES, PORTS, Fleet, Host, Images, Network, Schedule, Store, Swarm
from overweave.core.printable import one_line
from overweave.overlay.addresses import Advertise, underlay_addresses
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts

from .given_inventory import access_values, common_values

COLUMN = 30
"""The column where remarks begin, as in the example."""
WIDTH = 110
HEAD = """\
# An Overweave inventory, made by `fab init` from facts about its hosts. Lines that are commented out show
# the defaults on these hosts. `fab inventory-example` shows all keys.
# Use it with `fab deploy-overlay --inventory FILE`, or set OVERWEAVE_INVENTORY.
"""
WORDS = re.compile(
    r"\d+(\.\d+){3}|"
    r"[A-Za-z][A-Za-z0-9_.-]*|/[A-Za-z0-9_./-]*|[a-z0-9][\w.-]*(/[\w.-]+)+(:[\w.-]+)?|[a-z]+:[\w.-]+"
)
NO_WORDS = {"y", "n", "yes", "no", "on", "off", "true", "false", "null"}
"""Words that YAML does not read as text."""


def inventory(wanted: Fleet, resolved: Fleet, facts: FleetFacts) -> str:
    """The text for a fleet. ``wanted`` is the fleet as it was asked for, without listed networks.
    ``resolved`` is the same fleet after gathering facts: with its backend, its servers and its managers."""
    return HEAD + "\n".join(_inventory_lines(wanted, resolved, facts)) + "\n"


def _inventory_lines(wanted: Fleet, resolved: Fleet, facts: FleetFacts) -> Iterator[str]:
    backends = abilities(wanted, facts.hosts)
    common = common_values([access_values(host.access) for host in wanted.hosts])
    if common:
        yield "\nssh:"
        for name, value in common.items():
            yield _noted(f"  {name}: {yaml_value(value)}", "the same for all hosts")
    yield "\nhosts:"
    # A tunnel has addresses of its own, and the inventory names those below it.
    chosen, refused = underlay_addresses(facts.with_fleet(replace(wanted, tunnel=resolved.tunnel)))
    doubts = {refusal.host: refusal for refusal in refused}
    for host, ability in zip(wanted.hosts, backends.hosts, strict=True):
        advertise = chosen.get(host.name, doubts.get(host.name))
        yield from _host_section(host, ability, facts, common, advertise, resolved)
    yield ""
    yield _noted(f"backend: {wanted.backend}", _backend(wanted, backends))
    yield "\nnetwork:"
    yield from _network_section(wanted.network, chosen)
    of_backends = (_store_section(wanted, resolved), _swarm_section(wanted, resolved))
    for section in (_tunnel_section(resolved), *of_backends, _images_section(wanted.images)):
        yield from ("", *section)
    others = sorted({line for host in wanted.hosts for line in _other_overlays(host.name, facts, wanted)})
    if others:
        yield "\n# Overlays that are there already, and are left alone; `fab networks` shows all networks:"
        yield from (f"#   {line}" for line in others)


def _host_section(
    host: Host,
    ability: Ability,
    facts: FleetFacts,
    common: Container[str],
    advertise: Advertise | Refused | None,
    resolved: Fleet,
) -> Iterator[str]:
    yield _noted(f"  {yaml_value(host.name)}:", _engine(ability, facts))
    yield _noted(f"    address: {yaml_value(host.access.address)}", "how ssh reaches it")
    for key, value in access_values(host.access).items():
        if key not in common:
            yield f"    {key}: {yaml_value(value)}"
    yield from _advertise(host, advertise)
    roles, in_swarm = resolved.host(host.name), bool(resolved.managers)
    yield from _mark("store", host.store, roles.store and not in_swarm, "a server of the cluster store")
    yield from _mark("manager", host.manager, roles.manager and in_swarm, "a manager of the swarm")
    if host.endpoint:
        yield _noted(f"    endpoint: {yaml_value(host.endpoint)}", "of its tunnel, as it was given")
    zones = "hosts of one zone fail together"
    if host.zone:
        yield _noted(f"    zone: {yaml_value(host.zone)}", zones)
    else:
        yield _noted(
            "    # zone: rack1", f"{zones}, and servers are spread over zones: no host knows its own"
        )


def _engine(ability: Ability, facts: FleetFacts) -> str:
    engine = facts.hosts[ability.host].engine
    if not isinstance(engine, Engine):
        return f"no Docker: {ability.cannot.get('consul', '')}"
    parts = [f"Docker {engine.version}", *([] if engine.running else ["which is DOWN"])]
    parts += [f"uses {ability.uses}"] if ability.uses else []
    parts += [
        f"can't have {what}: {why.removeprefix(f'Docker {engine.version}, ')}"
        for what, why in ability.cannot.items()
    ]
    return one_line(", ".join(parts), 300)


def _advertise(host: Host, chosen: Advertise | Refused | None) -> Iterator[str]:
    what = "what faces the other hosts"
    if host.advertise is not None:
        yield _noted(f"    advertise: {yaml_value(host.advertise)}", f"{what}, as it was given")
    elif isinstance(chosen, Advertise):
        yield _noted(
            f"    # advertise: {chosen.address}",
            f"{what}: {chosen.interface}, MTU {chosen.mtu}; {chosen.why}",
        )
    elif chosen is not None:
        yield _noted("    # advertise: eth1", f"TO BE DECIDED: {chosen.message}: {chosen.hint}")


def _mark(key: str, asked: bool, chosen: bool, role: str) -> Iterator[str]:
    if asked:
        yield _noted(f"    {key}: true", f"{role}, as it was given")
    elif chosen:
        yield _noted(f"    # {key}: true", f"{role}: chosen by itself")


def _backend(wanted: Fleet, abilities: Abilities) -> str:
    others = "or a backend's name to decide; "
    fits = "" if abilities.fits else "; NOT all hosts can have that: see above"
    if wanted.backend != "auto":
        return f"as it was given{fits}"
    return f"{others}auto takes {abilities.chosen} here: {abilities.why}{fits}"


def _network_section(network: Network, chosen: Mapping[str, Advertise]) -> Iterator[str]:
    yield f"  name: {yaml_value(network.name)}"
    yield _noted(f"  subnet: {network.subnet}", "must not overlap a route or a docker network of any host")
    smallest = min(chosen.values(), key=lambda advertise: advertise.mtu, default=None)
    remark = "of the UNDERLAY; plain VXLAN takes 50 of it"
    if network.mtu is not None:
        yield _noted(f"  mtu: {network.mtu}", remark)
    elif smallest is not None:
        yield _noted(
            f"  # mtu: {smallest.mtu}",
            f"{remark}. The smallest of the advertise interfaces",
        )
    if network.options:
        yield _noted(f"  options: {yaml_value(dict(network.options))}", "of the overlay driver")


def _tunnel_section(resolved: Fleet) -> Iterator[str]:
    """``resolved`` has the tunnel that the hosts have, even if nobody asked for it."""
    purpose = "a tunnel between the hosts, with the whole overlay inside"
    if resolved.tunnel is None:
        yield _noted("# underlay: wireguard", f"not encrypted; this makes {purpose}")
        return
    yield _noted("underlay:", purpose)
    yield "  kind: wireguard"
    yield _noted(f"  port: {resolved.tunnel.port}", "UDP")
    if resolved.tunnel.subnet:
        yield _noted(f"  subnet: {resolved.tunnel.subnet}", "of the hosts' addresses in the tunnel")


def _store_section(wanted: Fleet, resolved: Fleet) -> Iterator[str]:
    store, used = wanted.store, resolved.store
    keys = _store_keys(store, wanted.backend)
    if keys:
        yield "store:"
        for key, (value, remark) in keys.items():
            yield _noted(f"  {key}: {yaml_value(value)}", remark)
        return
    mark = "" if resolved.managers else f"{len(resolved.servers)} of {len(resolved.hosts)} hosts run one"
    yield _noted("# store:", "a swarm has none" if resolved.managers else "")
    yield _noted(f"#   kind: {used.kind}", "what all engines can have")
    yield _noted(f"#   image: {used.image}", "hosts without a registry: see `images`")
    yield _noted(f"#   servers: {len(resolved.servers) or 3}", mark)
    yield _noted("#   backup: {every: daily, keep: 7}", "made by each host with a server, by itself")


def _store_keys(store: Store, backend: str) -> dict[str, tuple[object, str]]:
    """What an inventory has to say to get this store: the keys, each with its value and a remark."""
    keys: dict[str, tuple[object, str]] = {}
    if store.external:
        keys["external"] = (store.place, "a store that somebody else runs")
    else:
        if store.decided:
            keys["kind"] = (store.kind, "as it was given")
        if store.image != IMAGES[store.kind]:
            keys["image"] = (store.image, "hosts without a registry: see `images`")
        if store.port != PORTS[store.kind]:
            keys["port"] = (store.port, "HTTP, on loopback alone")
    plain = {"servers": "hosts that run one", "tls": "", "run_as": "", "options": ""}
    for key, remark in plain.items():
        value = getattr(store, key)
        if value != getattr(Store(), key):
            keys[key] = (dict(value) if isinstance(value, Mapping) else value, remark)
    if changed := _changed(store.backup):
        keys["backup"] = (changed, "made by each host with a server, by itself")
    # A backend that is named has already decided the kind.
    return {} if set(keys) == {"kind"} and backend == store.kind else keys


def _swarm_section(wanted: Fleet, resolved: Fleet) -> Iterator[str]:
    if keys := _changed(wanted.swarm):
        yield "swarm:"
        yield from (f"  {key}: {yaml_value(value)}" for key, value in keys.items())
        return
    used = (
        f"{len(resolved.managers)} of {len(resolved.hosts)} hosts are managers" if resolved.managers else ""
    )
    yield _noted("# swarm:", "" if resolved.managers else "not used by a store")
    yield _noted(f"#   managers: {len(resolved.managers) or 3}", used or "an odd number")
    yield _noted("#   port: 4789", "UDP, of VXLAN; another one needs Docker 19.03")


def _images_section(images: Images) -> Iterator[str]:
    purpose = "of anchors and probes; default: each host makes its own"
    if images == Images():
        yield "# images:"
        yield _noted(f"#   probe: {images.busybox}", purpose)
        yield _noted("#   archives: {}", "for hosts without a registry: image -> file")
        return
    yield "images:"
    if images.probe != Images.probe:
        yield _noted(f"  probe: {yaml_value(images.probe)}", purpose)
    if images.archives:
        yield _noted("  archives:", "for hosts without a registry: image -> file")
    for image, archive in images.archives.items():
        more = {"entrypoint": list(archive.entrypoint), "command": list(archive.command)}
        spec = {"path": str(archive.path.absolute())} | {key: value for key, value in more.items() if value}
        yield f"    {json.dumps(image)}: {yaml_value(spec if len(spec) > 1 else spec['path'])}"


def _other_overlays(host: str, facts: FleetFacts, wanted: Fleet) -> Iterator[str]:
    for network in facts.hosts[host].networks:
        if network.driver == "overlay" and network.name != wanted.network.name and not network.is_ingress:
            yield one_line(f"{network.name} {', '.join(network.subnets)} ({network.scope})", 200)


def yaml_value(value: object) -> str:
    """A value as YAML, which includes JSON."""
    match value:
        case IPv4Network():
            return str(value)
        case Path():
            return json.dumps(str(value.absolute()), ensure_ascii=False)
        case list():
            return f"[{', '.join(map(yaml_value, value))}]"
        case str() if WORDS.fullmatch(value) and value.lower() not in NO_WORDS:
            return value
        case _:
            return json.dumps(value, ensure_ascii=False)


def _noted(line: str, remark: str) -> str:
    """A line with its remark. A long remark continues below, in the same column."""
    width = max(40, WIDTH - max(COLUMN, len(line) + 1) - 2)
    pieces = textwrap.wrap(one_line(remark, 600), width, break_on_hyphens=False)
    return f"{line:<{COLUMN - 1}} # " + f"\n{'':<{COLUMN}}# ".join(pieces) if pieces else line


def _changed(settings: Schedule | Swarm) -> dict[str, object]:
    """The fields that don't have their defaults."""
    return {f.name: value for f in fields(settings) if (value := getattr(settings, f.name)) != f.default}
