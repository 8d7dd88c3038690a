"""Programs on a host that forward a connection between an ssh session and a socket there: a TCP port, or
the engine's (docs/contributing/decisions.md says why)."""

from __future__ import annotations

from functools import cache

from overweave.core.command import Command
from overweave.core.printable import to_safe_line
from overweave.core.render import read_bundled_script

PERL = "/usr/bin/perl"
"""The path in perl-base. With a full path it is the same program with and without sudo, whatever PATH
says."""
ENGINE_RELAY_SCRIPT, PORT_RELAY_SCRIPT = "remote/ssh/engine-relay.pl", "remote/ssh/port-relay.pl"
NO_RELAY = "the host has neither Perl nor bash"
INSTALL_PERL = "install Perl there: perl-base with apt, perl-interpreter with dnf"
BASH_PORT_RELAY = """\
{ exec 3<> "/dev/tcp/$2/$3"; } 2>&1 || exit
printf '%s\\n' "$1"
cat <&3 &
cat <&0 >&3 &
wait -n
kill $(jobs -p) 2> /dev/null
"""
"""The relay to a port where there is no Perl. It needs no Python either: it runs before that is installed."""
ENGINE_SOCKET = "/var/run/docker.sock"
"""The socket of the host's own engine, whatever DOCKER_HOST or a context say."""
DIAL_STDIO_COMMAND = ("docker", "-H", f"unix://{ENGINE_SOCKET}", "system", "dial-stdio")
NO_ENGINE_RELAY = "the host has neither Perl nor the docker CLI"
REQUIRE_ENGINE_RELAY = f"test -x {PERL} || command -v docker > /dev/null || exec echo {NO_ENGINE_RELAY}"
"""Ends a POSIX shell with `NO_ENGINE_RELAY` if `build_engine_relay_line` would find no program."""


@cache
def load_relay_script(name: str) -> str:
    """Return the Perl program that relays between an ssh session and a socket: the script ``name``, which
    connects, plus the shared code that copies the data."""
    return read_bundled_script(name) + read_bundled_script("remote/ssh/carry.pl")


@cache
def build_engine_relay_line(sudo: tuple[str, ...] = ()) -> str:
    """Return a POSIX shell line that connects to the engine's socket. ``sudo`` are the words that run a
    command as root.

    The command uses the docker CLI if the host has no Perl, and ends when the engine hangs up. If nobody
    listens, it ends at once and prints nothing on standard output.
    """
    perl_relay = Command(
        (*sudo, PERL, "-e", load_relay_script(ENGINE_RELAY_SCRIPT), ENGINE_SOCKET, *DIAL_STDIO_COMMAND)
    )
    return (
        f"test -x {PERL} && exec {perl_relay.to_shell_line()}; "
        f"exec {Command((*sudo, *DIAL_STDIO_COMMAND)).to_shell_line()}"
    )


def build_port_relay_line(mark: str, address: str, port: int) -> str:
    """Return a POSIX shell line that relays stdin and stdout to a TCP port, with Perl or else bash. It first
    prints ``mark`` once it is connected, or why it can't connect."""
    command = Command((PERL, "-e", load_relay_script(PORT_RELAY_SCRIPT), mark, address, str(port)))
    bash = Command(("bash", "--norc", "-c", BASH_PORT_RELAY, "bash", mark, address, str(port)))
    return (
        f"test -x {PERL} && exec {command.to_shell_line()}; "
        f"command -v bash > /dev/null && exec {bash.to_shell_line()}; echo {NO_RELAY}"
    )


def parse_relay_error(output: bytes) -> str:
    """Return the last line of a relay's output, which says why it did not connect. Earlier lines may be a
    greeting of the login shell."""
    return to_safe_line(output.decode(errors="replace").strip().rpartition("\n")[2], 200)
