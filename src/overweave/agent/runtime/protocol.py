"""The lines that a program prints for the tool: the run's token, then words."""

from __future__ import annotations

import os


def report(token: str, *words: object) -> None:
    """Print one unbuffered line for the controlling Overweave process, prefixed with the ``token`` by which
    it recognises this run's output. Exit if stdout is closed."""
    line = " ".join(map(str, (token, *words))).encode() + b"\n"
    try:
        while line:
            line = line[os.write(1, line) :]
    except BrokenPipeError:
        raise SystemExit(1) from None


def parse_report_line(token: str, line: bytes) -> list[str]:
    """Return the words of a line that `report` printed, or none for any other line, such as a login shell's
    greeting."""
    first, *words = line.decode(errors="replace").split() or [""]
    return words if first == token else []
