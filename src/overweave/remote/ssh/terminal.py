"""Asks the user for a secret as ssh does: at the controlling terminal without echo, or by `SSH_ASKPASS`."""

from __future__ import annotations

import atexit
import os
import select
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress

from overweave.core.parallel import CancelFlag
from overweave.core.terminal_use import reserve_terminal

TERMINAL = "/dev/tty"
"""The controlling terminal. Standard input is not used, because it may have the inventory."""
TICK_SECONDS = 0.1


def can_prompt() -> bool:
    """Return whether the user can be asked for a secret, at a terminal or through SSH_ASKPASS."""
    return bool(_find_askpass_program()) or _has_terminal()


@reserve_terminal()
def print_to_terminal(text: str) -> None:
    try:
        with open(TERMINAL, "w", errors="replace") as terminal:
            terminal.write(f"{text}\n")
    except OSError:
        print(text, file=sys.stderr)


@reserve_terminal()
def prompt_for_secret(prompt: str, cancel: CancelFlag, check: Callable[[], None]) -> str | None:
    """Ask the user for a secret without echo. Return None if there is no answer, as after Ctrl-D. ``check``
    raises to end the wait."""
    if program := _find_askpass_program():
        with suppress(OSError, subprocess.CalledProcessError):
            answer = subprocess.check_output((program, prompt), stdin=subprocess.DEVNULL)
            return answer.decode(errors="replace").partition("\n")[0]
        return None
    # Imported late: few logins ask.
    import termios

    with open(TERMINAL, "r+b", buffering=0) as terminal:
        saved_mode, no_echo_mode = termios.tcgetattr(terminal), termios.tcgetattr(terminal)
        no_echo_mode[3] = no_echo_mode[3] & ~termios.ECHO | termios.ICANON
        restore_once = threading.Lock()

        def restore_terminal() -> None:
            with suppress(termios.error, OSError):
                if restore_once.acquire(blocking=False):
                    termios.tcsetattr(terminal, termios.TCSAFLUSH, saved_mode)
                    terminal.write(b"\n")

        # After Ctrl-C the program ends without waiting for this thread, so getpass would leave the echo off.
        cancel.add_cancel_callback(restore_terminal)
        atexit.register(restore_terminal)
        try:
            termios.tcsetattr(terminal, termios.TCSAFLUSH, no_echo_mode)
            terminal.write(prompt.encode())
            while not select.select([terminal], [], [], TICK_SECONDS)[0]:
                check()
            line = terminal.readline()
        finally:
            restore_terminal()
    return line.decode(errors="replace").removesuffix("\n") if line else None


def _find_askpass_program() -> str:
    """Return the SSH_ASKPASS program if it should prompt for secrets instead of the terminal, or else "".
    See ENVIRONMENT in `man ssh` for the rules."""
    required = os.environ.get("SSH_ASKPASS_REQUIRE", "")
    program = os.environ.get("SSH_ASKPASS", "") if required != "never" else ""
    return program if program and (required in ("force", "prefer") or not _has_terminal()) else ""


def _has_terminal() -> bool:
    try:
        os.close(os.open(TERMINAL, os.O_RDWR))
    except OSError:
        return False
    return True
