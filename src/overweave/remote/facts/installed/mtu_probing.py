"""Whether a host has the unit that turns on TCP's own search for the path MTU, and whether that is on."""

from __future__ import annotations

from overweave.core.command import CommandResult, query, query_file
from overweave.remote.facts.base.question import define_question, make_success_question

UNIT = "overweave-mtu-probing.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
SYSCTL_PATH = "/proc/sys/net/ipv4/tcp_mtu_probing"

question = make_success_question(query("test", "-e", UNIT_FILE))


@define_question(query_file('cat "$2"', UNIT_FILE, SYSCTL_PATH))
def lost_question(mode: CommandResult) -> bool:
    """Read whether the kernel has the search off, although the host has the unit."""
    return mode.stdout.strip() == "0"
