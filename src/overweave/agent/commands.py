"""Runs a command of the host. The subprocess module takes longer to load than most commands run."""

from __future__ import annotations

import contextlib
import os


def run(*words: str, text: str = "") -> str:
    """Give a command ``text`` as its input, and return all that it prints, which is read only after that.
    Raises `OSError`, with the output as its message if the command fails."""
    (its_input, to_it), (from_it, its_output) = os.pipe(), os.pipe()
    streams = [(os.POSIX_SPAWN_DUP2, fd, n) for n, fd in enumerate((its_input, its_output, its_output))]
    with open(from_it, "rb") as output:
        with contextlib.suppress(BrokenPipeError), open(to_it, "wb") as feed:
            try:
                pid = os.posix_spawnp(words[0], words, os.environ, file_actions=streams)
            finally:
                os.close(its_input)
                os.close(its_output)
            feed.write(text.encode())
        printed = output.read().decode(errors="replace")
    if status := os.waitpid(pid, 0)[1]:
        raise OSError(
            " ".join(printed.split())[:300]
            or (f"signal {status & 127}" if status & 127 else f"status {status >> 8}")
        )
    return printed
