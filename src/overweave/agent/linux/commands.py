"""Runs a command of the host. The subprocess module takes longer to load than most commands run."""

from __future__ import annotations

import contextlib
import os


def run_command(*argv: str, text: str = "") -> str:
    """Run a command with ``text`` as its input, and return its standard output and error.

    The output is read only after all input is written. Raises `OSError`, with the output as its message if
    the command fails.
    """
    (stdin_read, stdin_write), (stdout_read, stdout_write) = os.pipe(), os.pipe()
    streams = [(os.POSIX_SPAWN_DUP2, fd, n) for n, fd in enumerate((stdin_read, stdout_write, stdout_write))]
    with open(stdout_read, "rb") as output:
        with contextlib.suppress(BrokenPipeError), open(stdin_write, "wb") as feed:
            try:
                pid = os.posix_spawnp(argv[0], argv, os.environ, file_actions=streams)
            finally:
                os.close(stdin_read)
                os.close(stdout_write)
            feed.write(text.encode())
        printed = output.read().decode(errors="replace")
    if status := os.waitpid(pid, 0)[1]:
        raise OSError(
            " ".join(printed.split())[:300]
            or (f"signal {status & 127}" if status & 127 else f"status {status >> 8}")
        )
    return printed
