"""The part of the guard that lets only the fleet's members send to its ports: its files and its state."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field
from functools import lru_cache

from overweave.core.command import CommandResult, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import normalize_ip, parse_properties
from overweave.remote.facts.base.question import define_question

from .boot_unit import build_file_queries, collect_existing_files

FOLDER = "/etc/overweave/guard"
SCRIPT, MEMBERS_FILE = f"{FOLDER}/guard.sh", f"{FOLDER}/members"
UNIT = "overweave-guard-members.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
UNIT_LINK = f"/etc/systemd/system/multi-user.target.wants/{UNIT}"
FILES = (SCRIPT, UNIT_FILE, MEMBERS_FILE)
OPEN = "open"
"""What the script prints if no layer can close all ports."""

_LIST_FAULTS_SCRIPT = """\
sh "$1" faults 2> /dev/null
systemctl --quiet is-active overweave-guard || echo watcher
[ -e "$2" ] || echo boot
for sender in $(cat /run/overweave-guard/senders 2> /dev/null); do echo "@$sender"; done
"""


@frozen
class Members:
    """The ``addresses`` from which a host accepts packets to its guarded ``ports``, such as ``udp/4789``."""

    ports: frozenset[str] = frozenset()
    addresses: frozenset[str] = frozenset()

    def describe_ports(self) -> str:
        return ", ".join(sorted(self.ports)).replace("/", " ")

    def text(self) -> str:
        """Render the file that the script reads as shell variables."""
        return f"guarded='{' '.join(sorted(self.ports))}'\naddresses='{' '.join(sorted(self.addresses))}'\n"


@lru_cache(maxsize=8)  # Most hosts have the same list, which grows with the fleet.
def parse_members(text: str) -> Members:
    """Parse a host's file of members. Other hosts may get its words, so only valid ones count."""
    words = {key: value.strip("'").split() for key, value in parse_properties(text).items()}
    return Members(
        frozenset(port for port in words.get("guarded", ()) if re.fullmatch(r"(tcp|udp)/[0-9]{1,5}", port)),
        frozenset(filter(None, map(normalize_ip, words.get("addresses", ())))),
    )


@frozen
class GuardFacts:
    """The state of the guard on a host.

    - ``files``: the text of each of `FILES` that exists, by path.
    - ``lacks``: its missing parts, as in `TunnelFacts.unguarded`, without those that the host can't have.
    - ``is_open``: whether the host can have no layer that closes all its ports.
    - ``senders``: whom it admits right now. That includes the swarm's nodes which its files lack.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    lacks: tuple[str, ...] = ()
    is_open: bool = False
    senders: frozenset[str] = frozenset()

    @property
    def members(self) -> Members:
        return parse_members(self.files.get(MEMBERS_FILE, ""))


@define_question(query_file(_LIST_FAULTS_SCRIPT, SCRIPT, UNIT_LINK), *build_file_queries(FILES))
def question(faults: CommandResult, *files: CommandResult) -> GuardFacts:
    """Read whom a host's guard admits, and whether it is whole."""
    words = faults.stdout.split()
    lacks = tuple(word for word in words if word != OPEN and not word.startswith("@"))
    senders = frozenset(filter(None, (normalize_ip(word[1:]) for word in words if word.startswith("@"))))
    return GuardFacts(collect_existing_files(FILES, files), lacks, OPEN in words, senders)
