"""A pytest plugin that orders tests and assigns them to workers and shards.

Booting, deploying and cleaning a worker's hosts takes longer than most tests, so files that need the same
setup run in a row on one worker. No test may depend on that order, and `--reverse` shows whether one does.
"""

import argparse
import os
import re

import pytest
from tests.harness import ci_list
from tests.lab.marks import CURRENT_ID
from xdist.scheduler import LoadFileScheduling

MAX_WORKERS = 6
UNSHARDED = pytest.StashKey[list]()
"""The selected tests of all shards."""
HISTORIES = "tests/kernel/test_project_histories.py"
"""They need no lab, and take longer than any, so they begin first."""
MIXED_STATE_FILES = (
    "packages preflight_hosts refusals preflight_pairs apply_networks commands access swarm batches "
    "interrupt audit hostile lock take_back ssh drop_in names firewalld_reload"
)
"""Files that have tests on clean hosts and on deployed ones. The latter come last, and share a deployment."""
LONGEST_FILES = (
    "up proxy compose capabilities replacing returning_host swarm_return "
    "campaign other_swarms conformance differential routed_procedures tunnel_move store_servers "
    "released"
)
CHAINS = (
    (CURRENT_ID, "check campaign monitor alerts watch flows"),
    (
        CURRENT_ID,
        "scenarios preflight_hosts preflight_pairs images install_docker open_firewall take_back access "
        "ssh batches commands login nodes swarm",
    ),
    (
        CURRENT_ID,
        "audit hostile lock silent_hosts bench root_cause trace forward unit_start proof egress tune "
        "tunnel_move diagnosis tunnel interrupt",
    ),
    ("", "deploy store secrets reports proof diagnosis trace faults runbooks doctor data_lost boot migrate"),
    ("", MIXED_STATE_FILES),
    *(("", name) for name in LONGEST_FILES.split()),
)
"""Sequences of tests/lab files, each for one worker. An entry covers either the tests on the shared hosts
with the current engine, or all others. Chains run first, so that no long one is left running alone at the
end."""


def pytest_addoption(parser):
    parser.addoption("--shard", type=parse_shard, metavar="I/N", help="run the I-th of N parts of the tests")
    parser.addoption("--reverse", action="store_true", help="run each worker's share of the tests backwards")


def parse_shard(text):
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError(f"{text!r} is no shard: write 2/6 for the second of six")
    return int(found[1]), int(found[2])


def find_chain_position(nodeid):
    """Return the number of the first chain that has a test, and the position of its file there."""
    name = nodeid.partition("::")[0].removeprefix("tests/lab/test_").removesuffix(".py")
    wanted = CURRENT_ID if CURRENT_ID in nodeid else ""
    for number, (engine, files) in enumerate(CHAINS):
        if engine == wanted and name in files.split():
            return number, files.split().index(name)
    return len(CHAINS), 0


def find_group(nodeid):
    """Name the tests that run together, in one shard and on one worker: a list of tests/ci.toml, a
    chain, or else a file."""
    if listed := ci_list.find_lab(nodeid):
        return f"list {listed.name}"
    chain, _ = find_chain_position(nodeid)
    return f"chain {chain}" if chain < len(CHAINS) else nodeid.partition("::")[0]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    """Sort after pytest itself, which groups tests by the parameters of their fixtures."""

    def rank(item):
        chain, file = find_chain_position(item.nodeid)
        late = chain == CHAINS.index(("", MIXED_STATE_FILES)) and "deployed" in item.fixturenames
        position = ci_list.find_position(item.nodeid)
        is_short, has_lab = not item.nodeid.startswith(HISTORIES), item.get_closest_marker("lab")
        return is_short, not has_lab, position is None, position or (chain, late, file)

    groups = {}
    for item in sorted(items, key=rank):
        groups.setdefault(find_group(item.nodeid), []).append(item)
    config.stash[UNSHARDED] = items[:]
    number, count = config.getoption("shard") or (1, 1)
    step = -1 if config.getoption("reverse") else 1
    items[:] = [item for group in list(groups.values())[number - 1 :: count] for item in group[::step]]


class GroupScheduling(LoadFileScheduling):
    def _split_scope(self, nodeid):
        return find_group(nodeid)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    return GroupScheduling(config, log) if config.getoption("dist") == "loadfile" else None


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers():
    """Choose the number of workers.

    A lab waits for part of its time, so one more than the cores keeps them busy. With more, the hosts'
    own timeouts begin to expire.
    """
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return min(cores + 1, MAX_WORKERS)
