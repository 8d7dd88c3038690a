"""A host's interfaces as parents of macvlan and ipvlan networks, and whether its kernel can create those."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import query, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.kernel import links_made, links_query
from overweave.remote.facts.parsing import objects, text, whole

KINDS = {
    "under": "type veth peer name ow-under",
    "macvlan": "link ow-under type macvlan mode bridge",
    "ipvlan": "link ow-link-under type ipvlan mode l2",
    "vlan": "link ow-under type vlan id 5",
}
"""Links of each kind, on either end of the first one: the same parent can't have a macvlan and an ipvlan
("Device or resource busy")."""

QUERIES = (
    query("ip", "-json", "-details", "link", "show"),
    links_query(KINDS),
    query_script('for path in /sys/class/net/*/wireless; do [ -e "$path" ] && echo "$path"; done; true'),
    query_script("systemd-detect-virt --vm 2> /dev/null; true"),
)


@frozen
class Parent:
    """``bridge``: the interface is a port of this bridge, "" for none."""

    name: str
    up: bool
    mtu: int
    bridge: str = ""
    wireless: bool = False


@frozen
class Parents:
    """``lacks`` are the kinds of links that the kernel can't create, with its error. ``machine`` is the kind
    of virtual machine that the host is, "" if none is known."""

    interfaces: Mapping[str, Parent] = field(default_factory=dict)
    lacks: Mapping[str, str] = field(default_factory=dict)
    machine: str = ""

    def under(self, name: str) -> Parent | None:
        """An interface; for a VLAN's that does not exist yet, the one that it would be on."""
        return self.interfaces.get(name) or self.interfaces.get(name.partition(".")[0])


def gather_parents(reader: Reader) -> Parents:
    """One round trip. Raises `ValueError` and the like if the answer makes no sense."""
    links, kinds, wireless, virt = reader.ask(*QUERIES)
    wireless_names = {line.split("/")[4] for line in wireless.stdout.splitlines() if line.count("/") >= 4}
    raws = list(objects(json.loads(links.stdout or "[]")))
    kind_of = {text(raw.get("ifname")): (raw.get("linkinfo") or {}).get("info_kind") for raw in raws}
    interfaces = {}
    for raw in raws:
        name = text(raw.get("ifname"))
        master = text(raw.get("master") or "")
        interfaces[name] = Parent(
            name=name,
            up="UP" in objects(raw.get("flags")),
            mtu=whole(raw.get("mtu")),
            bridge=master if kind_of.get(master) in ("bridge", "openvswitch") else "",
            wireless=name in wireless_names,
        )
    machine = virt.stdout.strip()
    return Parents(
        interfaces,
        {kind: why for kind, why in links_made(kinds.stdout, KINDS).items() if why},
        machine if machine != "none" else "",
    )
