"""The script that calls Overweave's own services, in a real shell."""

from __future__ import annotations

import subprocess

import pytest

from overweave.backends.swarm.services.callers import CLIENT_SCRIPT

SHELL_STUBS = r"""
nslookup() { for known in *; do printf 'Name:\t%s\nAddress: %s\n' "$1" "$known"; done; }
timeout() { echo here; }
sleep() { touch 10.0.0.2; }
touch 10.0.0.1
"""
"""Shell functions that imitate an engine which knows one replica, and a second one after a pause."""


@pytest.mark.parametrize(("replicas", "called"), [(1, 1), (2, 2), (3, 2)], ids=["known", "late", "missing"])
def test_client_script_waits_briefly_for_replicas_missing_from_dns(tmp_path, replicas, called):
    argv = ("sh", "-c", SHELL_STUBS + CLIENT_SCRIPT, "sh", "80", "1", str(replicas), "web", "1")
    output = subprocess.check_output(argv, cwd=tmp_path, text=True)
    assert sorted(output.splitlines()) == [f"web 10.0.0.{n + 1} here" for n in range(called)]
