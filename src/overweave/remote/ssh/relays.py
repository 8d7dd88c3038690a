"""Programs on a host that forward a connection between an ssh session and a socket there: a TCP port, or
the engine's (docs/contributing/decisions.md says why)."""

from __future__ import annotations

from functools import cache

from overweave.core.command import Command
from overweave.core.printable import one_line
from overweave.core.render import script

PERL = "/usr/bin/perl"
"""The path in perl-base. With a full path it is the same program with and without sudo, whatever PATH
says."""
TO_ENGINE, TO_PORT = "engine-relay.pl", "port-relay.pl"
NO_RELAY = "the host has neither Perl nor bash"
INSTALL_PERL = "install Perl there: perl-base with apt, perl-interpreter with dnf"
BASH_TO_PORT = """\
{ exec 3<> "/dev/tcp/$2/$3"; } 2>&1 || exit
printf '%s\\n' "$1"
cat <&3 &
cat <&0 >&3 &
wait -n
kill $(jobs -p) 2> /dev/null
"""
"""The relay to a port where there is no Perl. It needs no Python either: it runs before that is installed."""
SOCKET = "/var/run/docker.sock"
"""The socket of the host's own engine, whatever DOCKER_HOST or a context say."""
CLI = ("docker", "-H", f"unix://{SOCKET}", "system", "dial-stdio")
NO_ENGINE_RELAY = "the host has neither Perl nor the docker CLI"
REQUIRE_ENGINE_RELAY = f"test -x {PERL} || command -v docker > /dev/null || exec echo {NO_ENGINE_RELAY}"
"""Ends a POSIX shell with `NO_ENGINE_RELAY` if `dial_line` would find no program."""


@cache
def relay(name: str) -> str:
    """The text of a relay: its own part that connects, and the part that all share."""
    return script(name) + script("carry.pl")


@cache
def dial_line(sudo: tuple[str, ...] = ()) -> str:
    """A line for a POSIX shell. ``sudo`` are the words that run a command as root.

    The command connects to the engine, by the docker CLI if the host has no Perl, and ends when the engine
    hangs up. If nobody listens, it ends at once and prints nothing on standard output.
    """
    ours = Command((*sudo, PERL, "-e", relay(TO_ENGINE), SOCKET, *CLI))
    return f"test -x {PERL} && exec {ours.shell()}; exec {Command((*sudo, *CLI)).shell()}"


def port_line(mark: str, address: str, port: int) -> str:
    """A line for a POSIX shell that connects to a TCP port. It prints the mark, or why it can't connect."""
    command = Command((PERL, "-e", relay(TO_PORT), mark, address, str(port)))
    bash = Command(("bash", "--norc", "-c", BASH_TO_PORT, "bash", mark, address, str(port)))
    return (
        f"test -x {PERL} && exec {command.shell()}; "
        f"command -v bash > /dev/null && exec {bash.shell()}; echo {NO_RELAY}"
    )


def last_line(said: bytes) -> str:
    """The reason why a relay did not connect. Earlier lines may be a greeting of the login shell."""
    return one_line(said.decode(errors="replace").strip().rpartition("\n")[2], 200)
