"""Runs a command on a pseudo-terminal, and reads what stays on its screen."""

import fcntl
import os
import re
import struct
import subprocess
import termios
from contextlib import suppress

COLUMNS = 80


def run_on_terminal(command, env, **options):
    """Run a shell command, and say yes to its questions. Return the rows that stay, and all that it wrote."""
    ours, its = os.openpty()
    fcntl.ioctl(its, termios.TIOCSWINSZ, struct.pack("4H", 24, COLUMNS, 0, 0))
    streams, written = dict.fromkeys(("stdin", "stdout", "stderr"), its), b""
    with subprocess.Popen(
        ("sh", "-c", command), env=env | {"TERM": "xterm"}, **streams, **options
    ) as process:
        os.close(its)
        with suppress(OSError), open(ours, "r+b", 0) as terminal:
            while chunk := terminal.read(65536):
                written += chunk
                if written.endswith(b"[y/N] "):
                    terminal.write(b"y\n")
    text = re.sub(r"\x1b\[[0-9;]*m", "", written.decode())
    lines = []
    for line in text.split("\r\n"):
        lines[len(lines) - line.count("\x1b[A") :] = [line.rpartition("\r\x1b[K")[2]]
    assert process.returncode == 0, "\n".join((command, *lines))
    return [line[at : at + COLUMNS] for line in lines[:-1] for at in range(0, len(line) or 1, COLUMNS)], text
