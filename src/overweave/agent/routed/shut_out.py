"""Closes the containers of a host that the others have removed as dead, if it may have an old copy of data.

The others no longer route to such a host. But its own containers, and visitors of its published ports, would
still reach a database that has a successor elsewhere.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import threading
from typing import TYPE_CHECKING

from overweave.agent.linux.commands import run_command
from overweave.agent.model.docker_insides import ENGINE_PID_FILE
from overweave.agent.model.placement import STATE_FOLDER, keeps_data
from overweave.agent.model.routed_config import SHUT_OUT_TABLE, RoutedConfig

from .errors import RUN_FOLDER, clear_error, report_error
from .guard import list_local_subnets
from .nft_text import render_delete_table
from .run_files import read_run_file, save_run_file

if TYPE_CHECKING:
    from collections.abc import Iterator

ANSWER_SECONDS = 10.0
"""How long the engine of a booting host waits for any other host to say whether this one still belongs."""
CLOSED_FILE = f"{RUN_FOLDER}/shut-out"
"""Tells the next agent that the tables are there."""
HOOKS = {"inet": ("forward", "output"), "bridge": ("forward",)}
"""Where the packets for a container pass, by the family of nftables."""
MESSAGE = (
    "the other hosts have removed this one as dead, so its containers are closed until `overweave add-host` "
    "takes it back"
)


def has_data_or_members() -> bool:
    """Return whether `up` has placed a service with data here, a member, or one that must never run twice."""
    return any(_iter_endangered_services())


def _iter_endangered_services() -> Iterator[str]:
    for path in glob.glob(f"{STATE_FOLDER}/*.json"):
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError), open(path, "rb") as file:
            record = json.load(file)
            placement = record["placement"]
            members = (name for services in placement.get("members", ()) for name in services)
            keepers = (name for name in placement["services"] if keeps_data(placement, name))
            for name in (*keepers, *placement.get("exclusive", ()), *members):
                if record["host"] in placement["services"].get(name, ()) and not placement["is_down"]:
                    yield name


def render_closing_table(config: RoutedConfig, family: str) -> str:
    """Return the nft commands that drop all packets to this host's containers, in one of the `HOOKS`."""
    subnets = (subnet.cidr for subnet in list_local_subnets(config))
    rules = "".join(f"    {'ip6' if ':' in cidr else 'ip'} daddr {cidr} drop\n" for cidr in subnets)
    chains = "".join(
        f"  chain {hook} {{\n    type filter hook {hook} priority 0;\n{rules}  }}\n" for hook in HOOKS[family]
    )
    return f"{render_delete_table(SHUT_OUT_TABLE, family)}table {family} {SHUT_OUT_TABLE} {{\n{chains}}}\n"


class Admission:
    """What the other hosts last said of this one. One that has shut it out outweighs the others, which may
    have been away at that time."""

    def __init__(self, config: RoutedConfig) -> None:
        self._config = config
        self._objecting: set[int] = set()
        self._is_answered = threading.Event()

    def await_answer(self) -> None:
        """At boot, wait a while for the first answer. The engine starts only after that."""
        if self._config.peers and not os.path.exists(ENGINE_PID_FILE) and has_data_or_members():
            self._is_answered.wait(ANSWER_SECONDS)

    def note_welcome(self, peer: int) -> None:
        self._objecting.discard(peer)
        if not self._objecting and read_run_file(CLOSED_FILE):
            save_run_file(CLOSED_FILE, "")
            clear_error("admission")
            # A kernel may lack the family bridge.
            for family in HOOKS:
                with contextlib.suppress(OSError):
                    run_command("nft", "-f", "-", text=render_delete_table(SHUT_OUT_TABLE, family))
        self._is_answered.set()

    def note_refusal(self, peer: int, serial: int) -> None:
        """Close the containers, unless the peer has only missed this host's return. Refusals repeat, which
        restores the tables after a firewall's reload."""
        if serial >= self._config.serial and has_data_or_members():
            self._objecting.add(peer)
            save_run_file(CLOSED_FILE, "yes")
            try:
                for family in HOOKS:
                    run_command("nft", "-f", "-", text=render_closing_table(self._config, family))
                report_error("admission", MESSAGE)
            except OSError as e:
                report_error(
                    "admission", f"this host was removed as dead, and can't close its containers: {e}"
                )
        self._is_answered.set()
