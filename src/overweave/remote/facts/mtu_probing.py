"""Whether a host has the unit that turns on TCP's own search for the path MTU."""

from __future__ import annotations

from overweave.core.command import query

from .question import success_of

UNIT = "overweave-mtu-probing.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"

question = success_of(query("test", "-e", UNIT_FILE))
