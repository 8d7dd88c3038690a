"""Runs `up` with the code of an earlier version, on a host of another process.

Its arguments are the host's name, the pid of its keeper, and the project's folder.
"""

from __future__ import annotations

import sys
from pathlib import Path
from types import SimpleNamespace

from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.hosts import Host
from tests.kernel.project_fleet.operator import tool

from overweave.core.compose import ComposeSource


class BorrowedHost(Host):
    def __init__(self, name, pid):
        self.name, self.on_send, self.kills_programs = name, lambda data: data, False
        self.on_ask = lambda: None
        self._keeper, self._programs, self._answers = SimpleNamespace(pid=pid), [], {}


if __name__ == "__main__":
    name, pid, folder = sys.argv[1:]
    session = open_session([BorrowedHost(name, int(pid))])
    tool.run_command(session, ComposeSource(Path(folder)), ["up"], lambda plan: None)
