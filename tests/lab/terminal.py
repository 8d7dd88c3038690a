"""Runs a command on a terminal, and answers its questions."""

import os
import pty
import re
import termios
import threading

from tests.lab.bed import COMMAND_TIMEOUT_SECONDS


def run_in_terminal(bed, *words, answers, **more):
    """Run `fab` on a terminal, type each answer at its prompt, and return the status and output.

    An answer may be a function that returns the text.
    """
    master, slave = pty.openpty()
    more = {"inventory": bed.inventory, "stdin": slave, "stdout": slave, "stderr": slave} | more
    process = bed.start(*words, before=("setsid", "--ctty"), **more)
    os.close(slave)
    watchdog = threading.Timer(COMMAND_TIMEOUT_SECONDS, process.kill)
    watchdog.start()
    shown, answered, left = "", 0, list(answers)
    try:
        while True:
            try:
                shown += os.read(master, 4096).decode(errors="replace")
            except OSError:  # the other end is gone
                break
            if left and left[0][0] in shown[answered:]:
                answered, (_, answer) = len(shown), left.pop(0)
                line = answer() if callable(answer) else answer
                os.write(master, (f"{line}\n" if line.isprintable() else line).encode())
        assert termios.tcgetattr(master)[3] & termios.ECHO, "it has left the terminal without echo"
        return process.wait(), re.sub(r"\x1b\[[0-9;]*m", "", shown).replace("\r\n", "\n")
    finally:
        watchdog.cancel()
        process.kill()
        process.wait()
        os.close(master)
