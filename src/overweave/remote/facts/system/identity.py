"""The host's name and machine id. Two hosts with one name break the gossip, which tells engines apart by host
names."""

from __future__ import annotations

from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question


@frozen
class Identity:
    """A host's hostname and the content of its /etc/machine-id."""

    hostname: str
    machine_id: str


@define_question(query_script('uname -n; read -r id 2>/dev/null < /etc/machine-id; echo "$id"'))
def question(result: CommandResult) -> Identity:
    """Read a host's name and machine ID."""
    lines = [*result.stdout.splitlines(), "", ""]
    return Identity(lines[0].strip(), lines[1].strip())
