"""Whether a host has the unit that turns on TCP's own search for the path MTU."""

from __future__ import annotations

from overweave.core.command import query
from overweave.remote.facts.base.question import make_success_question

UNIT = "overweave-mtu-probing.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"

question = make_success_question(query("test", "-e", UNIT_FILE))
