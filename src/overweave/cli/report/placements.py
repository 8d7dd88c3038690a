"""What `status` and `doctor` print of the projects."""

from __future__ import annotations

from collections.abc import Iterator

from rich.text import Text

from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.deploy.project_losses import list_data, list_services
from overweave.remote.facts.fleet import FleetFacts

from .serialise import JsonObject

MAX_HOSTS = 10


def render_projects(facts: FleetFacts) -> Iterator[Text]:
    for name, placement in facts.placements.items():
        places = (*placement["services"].values(), *(place["hosts"] for place in placement["data"].values()))
        hosts = sorted({host for found in places for host in found})
        yield Text(to_safe_line(f"project {name}{', down' if placement['is_down'] else ''}:"))
        for host in hosts[:MAX_HOSTS]:
            services, data = list_services(placement, host), list_data(placement, host)
            parts = (join_first_items(services, 6), f"data: {join_first_items(data, 3)}" if data else "")
            yield Text(f"  {to_safe_line(host)}: {to_safe_line('; '.join(filter(None, parts)), 300)}")
        if hosts[MAX_HOSTS:]:
            yield Text(f"  and {len(hosts) - MAX_HOSTS} more hosts: `overweave ps` lists them")
    if drained := _list_drained(facts):
        yield Text(f"drained: {', '.join(drained)}", style="yellow")


def _list_drained(facts: FleetFacts) -> list[str]:
    return [name for name, host in facts.hosts.items() if host.projects.drain]


def projects_to_json(facts: FleetFacts) -> JsonObject:
    projects = [
        {
            "project": name,
            "down": placement["is_down"],
            "services": placement["services"],
            "data": {key: place["hosts"] for key, place in placement["data"].items() if place["mounts"]},
        }
        for name, placement in facts.placements.items()
    ]
    return {"projects": projects, "drained": _list_drained(facts)}
