"""The script that calls Overweave's own services, in a real shell."""

from __future__ import annotations

import subprocess

import pytest

from overweave.backends.swarm.services.callers import CLIENT

WORLD = r"""
nslookup() { for known in *; do printf 'Name:\t%s\nAddress: %s\n' "$1" "$known"; done; }
timeout() { echo here; }
sleep() { touch 10.0.0.2; }
touch 10.0.0.1
"""
"""An engine that knows one replica, and a second one after a pause."""


@pytest.mark.parametrize(("replicas", "called"), [(1, 1), (2, 2), (3, 2)], ids=["known", "late", "missing"])
def test_it_waits_a_moment_for_replicas_that_the_engine_does_not_know(tmp_path, replicas, called):
    words = ("sh", "-c", WORLD + CLIENT, "sh", "80", "1", str(replicas), "web", "1")
    said = subprocess.check_output(words, cwd=tmp_path, text=True)
    assert sorted(said.splitlines()) == [f"web 10.0.0.{n + 1} here" for n in range(called)]
