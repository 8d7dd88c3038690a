"""The host's name and machine id. Two hosts with one name break the gossip, which tells engines apart by host
names."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen

from .question import Question

QUERIES = (query_script('uname -n; read -r id 2>/dev/null < /etc/machine-id; echo "$id"'),)


@frozen
class Identity:
    hostname: str
    machine_id: str


def parse_identity(results: Sequence[Result]) -> Identity:
    lines = [*results[0].stdout.splitlines(), "", ""]
    return Identity(lines[0].strip(), lines[1].strip())


QUESTION = Question(QUERIES, parse_identity)
