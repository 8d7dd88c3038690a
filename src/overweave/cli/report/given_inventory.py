"""Shows an inventory as it was read, for `fab show-inventory`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from overweave.agent.policy import Rule
from overweave.core.model import Access, Fleet, Host
from overweave.core.policy_access import describe_rule
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.inventory.load import Inventory

ACCESS = ("user", "port", "key", "known_hosts", "jump", "proxy_command")
COLUMNS: tuple[str, ...] = ("address", "user", "port", "jump", "proxy_command", "key", "known_hosts")
COLUMNS += ("advertise", "zone", "store", "manager", "endpoint")
SETTINGS = ("backend", "network", "swarm", "routed", "bgp", "check", "monitor", "open_firewall")
MOST = 500
"""The most hosts in the table. Nobody reads more, and a thousand take a second."""


def given_data(read: Inventory, fleet: Fleet) -> dict[str, Any]:
    """Has only keys that the inventory gives."""
    data: dict[str, Any] = {"hosts": {host.name: _host_data(host, read) for host in fleet.hosts}}
    entries = read.given.model_dump(mode="json", exclude_unset=True, by_alias=True) if read.given else {}
    if "networks" in entries:
        data["networks"] = {
            name: {key: network[key] for key in ("labels", "options") if key in network}
            for name, network in entries["networks"].items()
        }
    store = entries.get("store", {})
    backup = store.pop("backup", {})
    underlay = entries.get("underlay")
    sections = (("store", store), ("backup", backup), ("underlay", underlay))
    data |= {key: value for key, value in sections if value}
    data |= {key: entries[key] for key in SETTINGS if key in entries}
    if fleet.bgp and not fleet.bgp.routers:
        data["bgp"] = False
    if fleet.monitor and not (fleet.monitor.on and data.get("monitor")):
        data["monitor"] = fleet.monitor.on
    if fleet.policy is not None:
        data["policy"] = entries["policy"]
    return data


def given_text(read: Inventory, fleet: Fleet) -> RenderableType:
    """A table of the hosts, and lines about the rest."""
    return Group(*_sections(read, fleet))


def _sections(read: Inventory, fleet: Fleet) -> Iterator[RenderableType]:
    data = given_data(read, fleet)
    hosts: Mapping[str, Mapping[str, Any]] = data["hosts"]
    if read.format:
        yield Text(f"read as {read.format}: {counted(len(fleet.hosts), 'host')}", style="dim")
    common = common_values(list(hosts.values()))
    if common:
        yield Text.assemble(("all hosts: ", "bold"), _plain_text(common))
    keys = [key for key in COLUMNS if key not in common and any(key in host for host in hosts.values())]
    table = Table(box=None, pad_edge=False, header_style="bold")
    for title in ("host", *keys):
        table.add_column(title, overflow="fold")
    for name, host in islice(hosts.items(), MOST):
        table.add_row(Text(one_line(name)), *(Text(_plain_text(host.get(key))) for key in keys))
    yield table
    if len(hosts) > MOST:
        yield Text(f"and {len(hosts) - MOST} more, which --json has")
    for title, section in (
        (key, data[key]) for key in ("store", "backup", "underlay", *SETTINGS) if key in data
    ):
        yield Text.assemble((f"{title}: ", "bold"), _plain_text(section))
    for name, network in data.get("networks", {}).items():
        settings = "; ".join(f"{key} {_plain_text(value)}" for key, value in network.items() if value)
        yield Text.assemble((f"network {one_line(name)}", "bold"), f": {settings}" if settings else "")
    if fleet.policy is not None:
        yield from _list_rules(fleet.policy)
    for error in (*read.unusable.values(), *read.left_out.values()):
        yield Text(f"left out: {one_line(error.message)}", style="yellow")


def _list_rules(rules: Sequence[Rule]) -> Iterator[Text]:
    yield Text.assemble(("policy: ", "bold"), counted(len(rules), "rule") if rules else "none")
    for number, rule in enumerate(rules[:MOST], 1):
        yield from (Text(f"  rule {number}: {line}") for line in describe_rule(rule))
    if len(rules) > MOST:
        yield Text(f"  and {len(rules) - MOST} more, which --json has")


def common_values(hosts: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """What all of several hosts have in common. It is shown once, which leaves room for the rest."""
    first, *others = hosts
    return {
        key: value
        for key, value in first.items()
        if others and all(host.get(key) == value for host in others)
    }


def access_values(access: Access) -> dict[str, Any]:
    """The keys of an inventory that say how ssh logs in. A file is one path, or a list."""
    values = {key: getattr(access, key) for key in ACCESS}
    for key, more in (("key", access.more_keys), ("known_hosts", access.more_known_hosts)):
        if more:
            values[key] = [values[key], *more]
    return {key: value for key, value in values.items() if value is not None}


def _host_data(host: Host, read: Inventory) -> dict[str, Any]:
    described = read.given.hosts.get(host.name) if read.given else None
    named_alone = read.given and host.name in read.given.hosts and not (described and described.address)
    values = (
        vars(host) | access_values(host.access) | {"address": None if named_alone else host.access.address}
    )
    return {key: _without_paths(values[key]) for key in COLUMNS if values.get(key)}


def _without_paths(value: object) -> object:
    if isinstance(value, list):
        return [*map(str, value)]
    return str(value) if isinstance(value, Path) else value


def _plain_text(value: object) -> str:
    match value:
        case None:
            return ""
        case bool():
            return "yes" if value else "no"
        case list():
            return ", ".join(map(_plain_text, value))
        case dict():
            return ", ".join(f"{one_line(key)}={_plain_text(item)}" for key, item in value.items())
        case _:
            return one_line(value)
