"""Describes a difference between the kernel and the wanted state, and reads the kernel's side of it."""

from __future__ import annotations

from typing import Any, NamedTuple

from overweave.agent.linux.commands import run_command
from overweave.agent.model.record_json import load_json_text

IP_BATCH, BRIDGE_BATCH = ("ip", "-force", "-batch", "-"), ("bridge", "-force", "-batch", "-")


class Drift(NamedTuple):
    """A difference from the wanted kernel state, and the command that fixes it.

    - ``what``: a description of the difference.
    - ``text``: the command's standard input; "" for none.
    - ``vital``: whether a failure of the command is fatal.
    - ``routine``: whether Docker causes it in its normal work, so that it is fixed without being reported.
    """

    what: str
    command: tuple[str, ...]
    text: str = ""
    vital: bool = False
    routine: bool = False


def read_command_output(*command: str) -> str:
    """Return a command's output, or "" if it fails, as for a program or an object that does not exist."""
    try:
        return run_command(*command)
    except OSError:
        return ""


def read_json_objects(*command: str) -> list[Any]:
    """Run an iproute2 command with ``-json``, and return the objects that it lists."""
    printed = read_command_output(command[0], "-json", *command[1:])
    return (
        [entry for entry in load_json_text(printed[printed.find("[") :]) if entry] if "[" in printed else []
    )
