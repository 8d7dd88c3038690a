"""The command that connects to a host's engine: Overweave's relay, or the docker CLI if the host has no Perl.

docs/contributing/decisions.md says why.
"""

from __future__ import annotations

from functools import cache

from overweave.core.command import Command

from .relays import PERL, TO_ENGINE, relay

SOCKET = "/var/run/docker.sock"
"""The socket of the host's own engine, whatever DOCKER_HOST or a context say."""
CLI = ("docker", "-H", f"unix://{SOCKET}", "system", "dial-stdio")
NO_WAY = "the host has neither Perl nor the docker CLI"
WAY_OR_END = f"test -x {PERL} || command -v docker > /dev/null || exec echo {NO_WAY}"
"""A command for a POSIX shell. It ends the shell with `NO_WAY` if `dial_line` would find no program."""


@cache
def dial_line(sudo: tuple[str, ...] = ()) -> str:
    """A line for a POSIX shell. ``sudo`` are the words that run a command as root.

    The command carries standard input to the socket and answers back, and ends when the engine hangs up. If
    nobody listens, it ends at once and prints nothing on standard output.
    """
    ours = Command((*sudo, PERL, "-e", relay(TO_ENGINE), SOCKET, *CLI))
    return f"test -x {PERL} && exec {ours.shell()}; exec {Command((*sudo, *CLI)).shell()}"
