"""The unit that keeps lost hosts out of a swarm's gossip: the addresses that it has on a host."""

from __future__ import annotations

from overweave.core.command import CommandResult, query_file
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER

UNIT = "overweave-fence.service"
FOLDER = f"{STATE_FOLDER}/fence"
SCRIPT = f"{FOLDER}/fence.sh"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"


@define_question(query_file('grep ^ExecStart= "$1"', UNIT_FILE))
def question(start: CommandResult) -> frozenset[str]:
    """Read the addresses whose gossip the host drops."""
    return frozenset(filter(None, map(normalize_ip, start.stdout.split())))
