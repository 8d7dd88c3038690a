"""Tests the line that connects to an engine's socket, in a real shell."""

from __future__ import annotations

import shlex
import subprocess

import pytest

from overweave.remote.ssh.relays import (
    DIAL_STDIO_COMMAND,
    ENGINE_RELAY_SCRIPT,
    ENGINE_SOCKET,
    PERL,
    build_engine_relay_line,
    load_relay_script,
)


@pytest.mark.parametrize("sudo", [(), ("sudo", "-k", "-S", "-p", "", "--")])
@pytest.mark.parametrize("perl", [True, False])
def test_remote_docker_socket_is_reached_through_perl_or_else_docker_dial_stdio(sudo, perl):
    perl_command = (
        *sudo,
        PERL,
        "-e",
        load_relay_script(ENGINE_RELAY_SCRIPT),
        ENGINE_SOCKET,
        *DIAL_STDIO_COMMAND,
    )
    # In bash, functions come before `exec` and `test` of its own.
    script = (
        f"exec() {{ printf '%s\\0' \"$@\"; exit; }}\ntest() {{ {str(perl).lower()}; }}\n"
        f"{build_engine_relay_line(sudo)}"
    )
    result = subprocess.run(("bash", "-c", script), capture_output=True, text=True)
    assert tuple(result.stdout.split("\0")[:-1]) == (perl_command if perl else (*sudo, *DIAL_STDIO_COMMAND))


def test_docker_cli_fallback_names_engine_socket_explicitly():
    assert shlex.join(DIAL_STDIO_COMMAND) == "docker -H unix:///var/run/docker.sock system dial-stdio"
