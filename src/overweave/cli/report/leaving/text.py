"""Says what stays on the hosts, and what plain Compose needs to find it."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from typing import Any

from rich.text import Text

from overweave.agent.model.data_keys import PATH, parse_key
from overweave.agent.model.mount_paths import is_anonymous, is_host_path
from overweave.agent.model.placement import ROOT
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.projects.daily.leaving import MAX_PATH_LENGTH, Leaving
from overweave.projects.data.listing import IN_USE, MISSING, OUTDATED_STATES, DataRow
from overweave.projects.survey.facts import find_placement


def _render_line(line: str, style: str = "") -> Text:
    indent = " " * (len(line) - len(line.lstrip()))
    return Text(indent + to_safe_line(line.lstrip(), MAX_PATH_LENGTH), style=style)


def _list_staying(leaving: Leaving) -> list[DataRow]:
    """Return the copies that the hosts still have after the run."""
    sources = {(host, h["source"]) for host, found in leaving.remains.items() for h in found["handovers"]}

    def is_staying(row: DataRow) -> bool:
        if row.state in OUTDATED_STATES:
            return bool(row.kept_because)
        is_shipped = leaving.is_in_our_folder(row) and (row.host, row.path) not in sources
        return row.state == MISSING or not is_shipped

    return [row for row in leaving.rows if is_staying(row)]


def _name_volume(leaving: Leaving, row: DataRow) -> str:
    """Return the name of a copy's volume; "" for a path."""
    if not is_anonymous(row.key):
        return parse_key(row.key).volume
    # Plain Compose has given its own container a new one.
    recorded = leaving.remains[row.host]["anonymous"].get(row.key, "") if leaving.is_run_by_hand else ""
    return recorded or "".join(row.path.split("/")[-2:-1])


def _describe_copy(leaving: Leaving, row: DataRow) -> str:
    key = parse_key(row.key)
    is_volume = key.kind != PATH and (not row.path or row.path.endswith("/_data"))
    place = f"the volume {_name_volume(leaving, row)}" if is_volume else leaving.locate_after(row)
    if row.state == IN_USE:
        return f"{place}, which {key.service} has at {key.target}" if key.service else place
    if row.state == MISSING:
        return f"{place} {row.loss}"
    return f"{place} ({row.state}), because {row.kept_because}" if row.state in OUTDATED_STATES else place


def render_staying(leaving: Leaving) -> Iterator[Text]:
    """Yield what each host still has of a project after the run."""
    lines = [(row.host, _describe_copy(leaving, row)) for row in _list_staying(leaving)]
    for host, found in leaving.remains.items():
        lines += ((host, f"{path}, which somebody else has written or mounts") for path in found["strangers"])
        if found["outsiders"] and leaving.is_run_by_hand:
            lines.append((host, "the containers that plain Compose has started"))
    if lines:
        yield Text(f"what stays of {leaving.name}", style="bold")
    for host, own in group_by_key(lines).items():
        yield _render_line(f"  on {host}")
        yield from (_render_line(f"    {line}") for line in own)


def render_warnings(leaving: Leaving) -> Iterator[Text]:
    """Yield what the user may want to do first, while the hosts have their records."""
    written = {key for key, place in find_placement(leaving.states)["data"].items() if place["mounts"]}
    valid = (row for row in _list_staying(leaving) if row.state == IN_USE and row.key in written)
    holders = sorted({row.host for row in valid if not is_host_path(row.key)})
    warnings = []
    if holders[1:]:
        options = ("--to", holders[0], "--move-data", "--move-published")
        command = shlex.join(("overweave", "drain", holders[1], *options))
        warnings.append(
            f"the data of {leaving.name} is on {', '.join(holders)}, and stays spread. To have it "
            f"on one host, first empty each other one while the project is up, as with `{command}`"
        )
    if unasked := leaving.list_unasked_hosts():
        warnings.append(
            f"{', '.join(unasked)} has had data of {leaving.name}, and is not among the hosts: "
            "what is there stays"
        )
    for row in (row for row in leaving.kept_copies if row.can_be_discarded):
        command = shlex.join(("overweave", "data", "-p", leaving.name, "--prune", "--discard", row.address))
        warnings.append(f"an old copy stays. If you don't need it, first run `{command}`")
    yield from (_render_line(f"warning: {warning}", "yellow") for warning in warnings)


def render_next_steps(leaving: Leaving) -> Iterator[Text]:
    """Yield what is left to do: for the rest of our files, and for plain Compose."""
    if hosts := leaving.occupied_hosts:
        yield _render_line(
            f"the records of {leaving.name} stay until {ROOT}/{leaving.name} is empty on {', '.join(hosts)}",
            "yellow",
        )
        command = f"overweave down -p {shlex.quote(leaving.name)} --files"
        if any(not h["target"] for found in leaving.remains.values() for h in found["handovers"]):
            yield _render_line(f"  -> `{command} --data-to FOLDER` moves the data beside your Compose file")
        else:
            yield _render_line(f"  -> move or delete what stays there, and run `{command}` again")
    placed = find_placement(leaving.states)["services"]
    for host, found in leaving.remains.items():
        for service, (name, image) in found["kept_images"].items():
            if host in placed.get(service, ()):
                command = shlex.join(("docker", "tag", image, name))
                yield _render_line(
                    f"{service} has run another image than {name} is on {host}: `{command}` there keeps it",
                    "yellow",
                )
    for host, override in format_overrides(leaving).items():
        yield _render_line(
            f"plain Compose finds the anonymous volumes on {host} only with this in compose.override.yaml:",
            "yellow",
        )
        # As one text, so that no line is wrapped.
        lines = (_render_line(line).plain for line in override.splitlines())
        yield Text("\n".join(lines), no_wrap=True, overflow="ignore")


def format_overrides(leaving: Leaving) -> dict[str, str]:
    """Return, by host, the Compose file that gives the services their anonymous volumes."""
    rows = (row for row in leaving.rows if row.state == IN_USE and is_anonymous(row.key) and row.path)
    overrides = {}
    for host, own in group_by_key((row.host, row) for row in rows).items():
        names = {row.key: _name_volume(leaving, row) for row in own}
        lines = ["services:"]
        for service, keys in group_by_key((parse_key(key).service, key) for key in names).items():
            lines += (f"  {json.dumps(service)}:", "    volumes:")
            mounts = (f"{names[key]}:{parse_key(key).target}".replace("$", "$$") for key in keys)
            lines += (f"      - {json.dumps(mount)}" for mount in mounts)
        lines.append("volumes:")
        lines += (f"  {json.dumps(name)}: {{external: true}}" for name in dict.fromkeys(names.values()))
        overrides[host] = "".join(f"{line}\n" for line in lines)
    return overrides


def leaving_to_json(leaving: Leaving) -> dict[str, Any]:
    return {
        "project": leaving.name,
        "data": [
            {"host": row.host, "key": row.key, "path": leaving.locate_after(row), "state": row.state}
            for row in _list_staying(leaving)
        ],
        "other_files": {
            host: found["strangers"] for host, found in leaving.remains.items() if found["strangers"]
        },
        "keeps_records": bool(leaving.occupied_hosts),
        "overrides": format_overrides(leaving),
    }
