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

from overweave.core.parallel import Cancel

TERMINAL = "/dev/tty"
"""Not standard input, which may have the inventory."""
TICK_SECONDS = 0.1


def can_ask() -> bool:
    return bool(_askpass()) or _has_terminal()


def say(text: str) -> None:
    try:
        with open(TERMINAL, "w", errors="replace") as terminal:
            terminal.write(f"{text}\n")
    except OSError:
        print(text, file=sys.stderr)


def ask(prompt: str, cancel: Cancel, check: Callable[[], None]) -> str | None:
    """None if the user gives no answer, as by Ctrl-D. ``check`` raises to end the wait."""
    if program := _askpass():
        with suppress(OSError, subprocess.CalledProcessError):
            answer = subprocess.check_output((program, prompt), stdin=subprocess.DEVNULL)
            return answer.decode(errors="replace").partition("\n")[0]
        return None
    # Imported late: few logins ask.
    import termios

    with open(TERMINAL, "r+b", buffering=0) as terminal:
        before, silent = termios.tcgetattr(terminal), termios.tcgetattr(terminal)
        silent[3] = silent[3] & ~termios.ECHO | termios.ICANON
        once = threading.Lock()

        def restore() -> None:
            with suppress(termios.error, OSError):
                if once.acquire(blocking=False):
                    termios.tcsetattr(terminal, termios.TCSAFLUSH, before)
                    terminal.write(b"\n")

        # After Ctrl-C the program ends without waiting for this thread, so getpass would leave the echo off.
        cancel.break_with(restore)
        atexit.register(restore)
        try:
            termios.tcsetattr(terminal, termios.TCSAFLUSH, silent)
            terminal.write(prompt.encode())
            while not select.select([terminal], [], [], TICK_SECONDS)[0]:
                check()
            line = terminal.readline()
        finally:
            restore()
    return line.decode(errors="replace").removesuffix("\n") if line else None


def _askpass() -> str:
    """The program that asks instead of the terminal, "" for none (`man ssh`, ENVIRONMENT)."""
    required = os.environ.get("SSH_ASKPASS_REQUIRE", "")
    program = os.environ.get("SSH_ASKPASS", "") if required != "never" else ""
    return program if program and (required in ("force", "prefer") or not _has_terminal()) else ""


def _has_terminal() -> bool:
    try:
        os.close(os.open(TERMINAL, os.O_RDWR))
    except OSError:
        return False
    return True
