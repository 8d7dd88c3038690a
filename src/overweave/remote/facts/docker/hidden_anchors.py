"""The anchors on an engine's disk. It lists only those that its present storage driver has made."""

from __future__ import annotations

import re

from overweave.agent.model.docker_insides import CONTAINER_FILE
from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.core.command import query_script
from overweave.remote.facts.base.question import Question

_SCRIPT = f"""\
grep -lsF -e "$2" "$1"/{CONTAINER_FILE.format("*")} | while read -r file; do
  grep -o '"Driver":"[^"]*"' "$file" | head -n 1
done
"""


def make_drivers_question(root: str) -> Question[frozenset[str]]:
    """Return the question for the storage drivers of all anchors in an engine's folder."""
    return Question(
        (query_script(_SCRIPT, root, f'"Name":"/{ANCHOR_PREFIX}'),),
        lambda results: frozenset(re.findall(r'"Driver":"([\w.-]{1,40})"', results[0].stdout, re.ASCII)),
    )
