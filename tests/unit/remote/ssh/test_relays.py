"""Tests the line that connects to an engine's socket, in a real shell."""

from __future__ import annotations

import shlex
import subprocess

import pytest

from overweave.remote.ssh.relays import CLI, PERL, SOCKET, TO_ENGINE, dial_line, relay


@pytest.mark.parametrize("sudo", [(), ("sudo", "-k", "-S", "-p", "", "--")])
@pytest.mark.parametrize("perl", [True, False])
def test_the_relay_where_there_is_perl_and_else_the_docker_cli(sudo, perl):
    ours = (*sudo, PERL, "-e", relay(TO_ENGINE), SOCKET, *CLI)
    # In bash, functions come before `exec` and `test` of its own.
    told = f"exec() {{ printf '%s\\0' \"$@\"; exit; }}\ntest() {{ {str(perl).lower()}; }}\n{dial_line(sudo)}"
    ran = subprocess.run(("bash", "-c", told), capture_output=True, text=True)
    assert tuple(ran.stdout.split("\0")[:-1]) == (ours if perl else (*sudo, *CLI))


def test_the_cli_is_told_which_engine_is_meant():
    assert shlex.join(CLI) == "docker -H unix:///var/run/docker.sock system dial-stdio"
