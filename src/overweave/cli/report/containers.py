"""What `ps` and `logs` print."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rich.console import RenderableType
from rich.text import Text

from overweave.core.printable import to_safe_line, to_safe_text
from overweave.core.wording import format_count
from overweave.projects.survey.facts import States, find_differing_replicas, find_placement

from .terminal import create_plain_table

STYLE_CODES = re.compile(r"\x1b\[[0-9;]*[mK]")


class Row(NamedTuple):
    """A container, or a placed service without one. ``placed`` is False if it belongs on another host.
    ``image_content`` tells images apart on all hosts; it ``differs`` if the service's replicas have
    several. A container of `run` ``is_one_off``. ``restarts`` counts Docker's own."""

    project: str
    service: str
    host: str
    state: str
    status: str
    name: str = ""
    image: str = ""
    ports: str = ""
    placed: bool = True
    image_content: str = ""
    differs: bool = False
    is_one_off: bool = False
    restarts: int = 0
    is_crashing: bool = False


def list_rows(projects: Mapping[str, States], *, with_one_offs: bool = False) -> list[Row]:
    rows: list[Row] = []
    for name, states in projects.items():
        placement, differing = find_placement(states), find_differing_replicas(states)
        for host, state in states.items():
            vitals = {found.id: found for found in state.health.containers}
            rows += (
                Row(
                    name,
                    c.service,
                    host,
                    c.state,
                    c.status,
                    c.name,
                    c.image,
                    c.ports,
                    host in placement["services"].get(c.service, [host]),
                    c.image_content,
                    c.image_content in differing.get(c.service, ()),
                    restarts=vitals[c.id].restarts if c.id in vitals else 0,
                    is_crashing=c.id in vitals and vitals[c.id].is_looping,
                )
                for c in sorted(state.containers)
            )
        for service, hosts in placement["services"].items():
            for host in (
                host for host in hosts if host not in states or not states[host].list_containers(service)
            ):
                word = "unknown" if host not in states else "down" if placement["is_down"] else "missing"
                rows.append(Row(name, service, host, word, word))
    rows += (
        Row(c.project, c.service, host, c.state, c.status, c.name, c.image, c.ports, is_one_off=True)
        for states in (projects.values() if with_one_offs else ())
        for host, state in states.items()
        for c in state.one_offs
    )
    return sorted(rows, key=lambda row: (row.project, row.service))


def render_rows(rows: Sequence[Row]) -> RenderableType:
    if not rows:
        return Text("no containers: `overweave up` starts a project")
    has_several = len({row.project for row in rows}) > 1
    table = create_plain_table("service", "host", "container", "image", "status", "ports", overflow="fold")
    for row in rows:
        service = f"{row.project}/{row.service}" if has_several else row.service
        status = row.status if row.placed else f"{row.status}, NOT PLACED HERE"
        status += ", one-off" if row.is_one_off else ""
        status += f", {format_count(row.restarts, 'restart')}" if row.restarts else ""
        status += ", KEEPS CRASHING" if row.is_crashing else ""
        is_well = re.match(r"Up |Exited \(0\)|down", row.status) and "unhealthy" not in row.status
        is_fine = is_well and row.placed and not (row.differs or row.is_crashing)
        image = row.image.removeprefix("sha256:")[: 12 if row.image.startswith("sha256:") else None]
        image += f", DIFFERS: {row.image_content[-12:]}" if row.differs else ""
        cells = (service, row.host, row.name, image, status, row.ports)
        table.add_row(*(Text(to_safe_line(cell)) for cell in cells), style="" if is_fine else "red")
    return table


def format_log_lines(prefix: str, lines: Sequence[str]) -> str:
    """Return the lines behind a prefix, without the control characters that could forge another one."""
    return to_safe_text("".join(f"{prefix}{STYLE_CODES.sub('', line)}\n" for line in lines))
