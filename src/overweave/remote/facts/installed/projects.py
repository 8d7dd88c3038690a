"""What a host has recorded of the projects that `up` has started, and whether it is drained."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field

from overweave.agent.model.addresses import BOOK_SUFFIX, Book, parse_book
from overweave.agent.model.drain_mark import DRAIN_FILE, Drain, parse_drain
from overweave.agent.model.placement import STATE_FOLDER, DataPlace, Placement, ProjectRecord
from overweave.agent.model.record_format import complete_record
from overweave.core.command import CommandResult, query_file, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import PARSE_ERRORS
from overweave.remote.facts.base.question import define_question

RECORDS_SCRIPT = """\
cd "$1" 2> /dev/null || exit 0
for file in *.json *"$2"; do
  [ ! -f "$file" ] || { printf '%s ' "${file%.json}" && tr '\\r\\n' '  ' < "./$file"; echo; }
done
"""
"""Each record gets one line, whatever a damaged one has in it."""


@frozen
class ProjectFacts:
    """``unreadable`` has the projects whose records are damaged, or those of a newer Overweave. ``books``
    has the addresses of each project's services."""

    records: Mapping[str, ProjectRecord] = field(default_factory=dict, repr=False)
    unreadable: tuple[str, ...] = ()
    drain: Drain | None = None
    books: Mapping[str, Book] = field(default_factory=dict, repr=False)


@define_question(query_script(RECORDS_SCRIPT, STATE_FOLDER, BOOK_SUFFIX), query_file('cat "$1"', DRAIN_FILE))
def question(listed: CommandResult, drain: CommandResult) -> ProjectFacts:
    records, unreadable, books = {}, [], {}
    for name, _, text in (line.partition(" ") for line in listed.stdout.split("\n") if line):
        if name.endswith(BOOK_SUFFIX):
            books[name.removesuffix(BOOK_SUFFIX)] = parse_book(text)
            continue
        try:
            record = complete_record(json.loads(text))
            merge_placements({"": record})
            records[name] = record
        except PARSE_ERRORS:
            unreadable.append(name)
    return ProjectFacts(
        records, tuple(unreadable), parse_drain(drain.stdout) if drain.stdout else None, books
    )


def merge_placements(records: Mapping[str, ProjectRecord]) -> Placement:
    """Return the newest placement in the records of some hosts, with the names that these have in this
    run."""
    newest = max(
        (record["placement"] for record in records.values()),
        key=lambda found: (found["serial"], found["written"]),
    )
    names = {
        record["host"]: host
        for host, record in records.items()
        if record["host"] not in records or record["placement"] == newest
    }
    names |= {host: host for host, record in records.items() if record["host"] == host}

    def rename(hosts: list[str]) -> list[str]:
        return [names.get(host, host) for host in hosts]

    def rename_all(services: dict[str, list[str]]) -> dict[str, list[str]]:
        return {service: rename(hosts) for service, hosts in services.items()}

    def rename_place(place: DataPlace) -> DataPlace:
        hosts, following, outdated = (sorted(rename(place[key])) for key in ("hosts", "next", "outdated"))
        return place | {"hosts": hosts, "next": following, "outdated": outdated}

    return newest | {
        "services": rename_all(newest["services"]),
        "behind": rename_all(newest["behind"]),
        "abandoned": rename_all(newest["abandoned"]),
        "named_members": rename_all(newest["named_members"]),
        "member_numbers": {
            service: {names.get(host, host): number for host, number in numbers.items()}
            for service, numbers in newest["member_numbers"].items()
        },
        "host_names": {
            service: {names.get(host, host): name for host, name in own.items()}
            for service, own in newest["host_names"].items()
        },
        "data": {key: rename_place(place) for key, place in newest["data"].items()},
    }
