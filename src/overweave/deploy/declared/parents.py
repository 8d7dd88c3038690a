"""A host's interfaces as parents of macvlan and ipvlan networks, and whether its kernel can create those."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import query, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.base.parsing import require_list, require_text, require_uint
from overweave.remote.facts.system.kernel import build_link_test_query, parse_link_errors

TEST_LINKS = {
    "under": "type veth peer name ow-under",
    "macvlan": "link ow-under type macvlan mode bridge",
    "ipvlan": "link ow-link-under type ipvlan mode l2",
    "vlan": "link ow-under type vlan id 5",
}
"""The links that are created to test the kernel's support. They use both ends of the veth pair, because one
parent can't have both a macvlan and an ipvlan ("Device or resource busy")."""

QUERIES = (
    query("ip", "-json", "-details", "link", "show"),
    build_link_test_query(TEST_LINKS),
    query_script('for path in /sys/class/net/*/wireless; do [ -e "$path" ] && echo "$path"; done; true'),
    query_script("systemd-detect-virt --vm 2> /dev/null; true"),
)


@frozen
class ParentInterface:
    """A host interface to which a macvlan or ipvlan network might attach. ``bridge`` names the Linux
    bridge that has this interface as a port, if any."""

    name: str
    up: bool
    mtu: int
    bridge: str = ""
    wireless: bool = False


@frozen
class ParentFacts:
    """A host's interfaces, and its support for macvlan and ipvlan networks.

    - ``lacks``: for each kind of link that the kernel can't create, the kernel's error.
    - ``machine``: the kind of virtual machine that the host is; "" if none is known.
    """

    interfaces: Mapping[str, ParentInterface] = field(default_factory=dict)
    lacks: Mapping[str, str] = field(default_factory=dict)
    machine: str = ""

    def find_parent(self, name: str) -> ParentInterface | None:
        """Return the named interface. For a VLAN interface that does not exist yet, return its base
        interface."""
        return self.interfaces.get(name) or self.interfaces.get(name.partition(".")[0])


def gather_parents(reader: Reader) -> ParentFacts:
    """Read a host's interfaces, supported link kinds and hypervisor in one round trip. Raises `ValueError` or
    a similar error if the output is malformed."""
    links, kinds, wireless, virt = reader.ask(*QUERIES)
    wireless_names = {line.split("/")[4] for line in wireless.stdout.splitlines() if line.count("/") >= 4}
    raw_links = list(require_list(json.loads(links.stdout or "[]")))
    kind_of = {
        require_text(raw.get("ifname")): (raw.get("linkinfo") or {}).get("info_kind") for raw in raw_links
    }
    interfaces = {}
    for raw in raw_links:
        name = require_text(raw.get("ifname"))
        master = require_text(raw.get("master") or "")
        interfaces[name] = ParentInterface(
            name=name,
            up="UP" in require_list(raw.get("flags")),
            mtu=require_uint(raw.get("mtu")),
            bridge=master if kind_of.get(master) in ("bridge", "openvswitch") else "",
            wireless=name in wireless_names,
        )
    machine = virt.stdout.strip()
    return ParentFacts(
        interfaces,
        {kind: why for kind, why in parse_link_errors(kinds.stdout, TEST_LINKS).items() if why},
        machine if machine != "none" else "",
    )
