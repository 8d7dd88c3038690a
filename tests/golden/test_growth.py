"""Large fleets: the work grows no faster than what the hosts hold, and reports stay short."""

from __future__ import annotations

import contextvars
import cProfile
import gc
import re
from dataclasses import replace
from functools import cache
from ipaddress import IPv4Address

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.golden.large_fleet import LargeFleet, render_reports

from overweave.checks.preflight.firewall_relay import PeerSampler
from overweave.checks.status import HostState, State
from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.report import findings_text, plan_text, text
from overweave.core.findings import error, note
from overweave.fleet.interface.advertise import Advertise
from overweave.remote.steps import RemoveVolume, Stage, StartContainer, make_plan

get_large_fleet = cache(LargeFleet)
NAMES = [f"host{n}" for n in range(1, 1001)]
MAX_CALLS_PER_PAIR = [
    ("swarm", "preflight", 130),
    ("swarm", "plan", 12),
    ("swarm", "plan_again", 12),
    ("swarm", "doctor", 100),
    ("swarm", "status", 2),
    ("consul", "preflight", 130),
    ("consul", "plan", 12),
    ("consul", "plan_again", 16),
    ("consul", "doctor", 100),
    ("consul", "status", 10),
]
"""Budgets per pair: for each peer, a host has a path, an address, and 40 entries for the peer's
containers."""


def count_calls(work):
    """Count the function calls that ``work`` makes.

    Earlier tests must not add calls: finalizers of their garbage, or patterns that a full cache drops.
    """
    re.purge()
    work()  # fills the caches
    gc.disable()
    try:
        with cProfile.Profile() as profile:
            work()
    finally:
        gc.enable()
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize(("backend", "work", "most"), MAX_CALLS_PER_PAIR)
def test_python_function_calls_per_host_pair_stay_within_budget(backend, work, most):
    """Calls are counted, since they don't depend on the machine. The second difference of three sizes has
    nothing of what is done once, or once for each host."""
    small, middle, large = (
        count_calls(getattr(get_large_fleet(count, backend), work)()) for count in (10, 20, 30)
    )
    assert (large - 2 * middle + small) / (2 * 10**2) <= most


@pytest.mark.parametrize("backend", ["consul", "swarm"])
def test_doctor_finds_missing_fdb_entries_in_large_fleet(backend):
    output = get_large_fleet(20, backend).doctor()()
    assert ": 2 errors\nERROR   host[10,20]: no FDB entry for app0-host1 on host1" in output


@given(st.sets(st.integers(0, 30), min_size=1), st.lists(st.tuples(*[st.integers(0, 30)] * 2), max_size=4))
def test_peer_sample_includes_a_host_from_each_combination_of_address_ranges(numbers, ranges):
    hosts = {str(n): Advertise("eth0", str(IPv4Address(n)), 1500, "") for n in numbers}

    def kinds(names):
        return {tuple(first <= int(name) <= last for first, last in ranges) for name in names}

    for host in hosts:
        assert kinds(PeerSampler(hosts).pick_peers(host, ranges)) == kinds(hosts.keys() - {host})


def test_status_lists_worst_hosts_first_and_verbose_lists_all():
    *well, last = (HostState(name, "up", "", True, 99, "") for name in NAMES[:100])
    state = State((*well, replace(last, registered=False)), "", (), ())
    lines = render_reports(text.render_status(state)).splitlines()
    assert lines[1].startswith("host100 ")
    assert lines[31] == "… and 70 more hosts, 70 of them well; --verbose shows all"
    verbose = contextvars.copy_context()
    verbose.run(VERBOSITY.set, Verbosity.VERBOSE)
    assert render_reports(verbose.run(text.render_status, state)).count(" of 99") == 100


def test_truncated_plan_shows_destructive_steps_first():
    steps = [StartContainer(name, "it is down", f"app{n}") for n, name in enumerate(NAMES)]
    output = render_reports(
        plan_text.render_plan(make_plan(Stage("all", (*steps, RemoveVolume("host900", "old", "v")))), NAMES)
    )
    assert "\n\nhost900\n" in output
    assert "… and 990 more steps, 0 of them destructive, on host[10-899,901-1000]" in output
    assert output.count("\n") < 50


def test_truncated_findings_are_counted_by_kind():
    long = error("gossip", f"{', '.join(NAMES)} are split")
    output = render_reports(
        *findings_text.render_findings([long, *(note("rows", f"of {name}", host=name) for name in NAMES)])
    )
    assert "split\n" in output
    assert output.endswith("… and 971 more; all are in --json\n  971 of rows (note)\n")
    assert output.count("\n") < 50


def test_grid_lists_failing_hosts_before_slow_hosts():
    rows = get_large_fleet(60, "swarm").proof_text()().splitlines()[2:6]
    assert [row.split()[1] for row in rows] == ["host60", "host58", "host59", "host2"]
