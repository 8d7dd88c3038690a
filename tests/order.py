"""The order of the tests, and which of them share a worker.

To boot a worker's hosts, deploy on them and clean them takes longer than most tests. So files that need them
alike follow each other on one worker. No test depends on that: its fixture makes the hosts as it needs them.
"""

import pytest
from tests.lab.marks import CURRENT_ID
from xdist.scheduler import LoadFileScheduling

MIXED = (
    "preflight_hosts refusals preflight_pairs apply_networks commands access swarm batches interrupt audit "
    "hostile lock take_back ssh"
)
"""Files that have tests on clean hosts and on deployed ones. The latter come last, and share a deployment."""
CHAINS = (
    (
        CURRENT_ID,
        "scenarios preflight_hosts preflight_pairs images install_docker take_back access login nodes swarm",
    ),
    (
        CURRENT_ID,
        "audit hostile lock silent_hosts bench root_cause trace forward unit_start proof egress tune "
        "tunnel_move diagnosis tunnel interrupt",
    ),
    (CURRENT_ID, "check campaign monitor alerts watch"),
    ("", "deploy store secrets reports proof diagnosis trace faults runbooks doctor data_lost boot migrate"),
    ("", MIXED),
    ("", "routed_procedures"),
    ("", "routed_remedies"),
    ("", "check_applications"),
    ("", "differential"),
    ("", "conformance"),
    ("", "routed flannel"),
    ("", "routed_host"),
    ("", "routed_resolver routed_upgrade"),
    ("", "swarm_boot destroy_dead"),
    ("", "etcd"),
    ("", "engines"),
    ("", "tunnel world services"),
)
"""Files of tests/lab, a chain for one worker in each entry: first for their tests on the shared hosts with
the current engine, then for all others. The longest come first, so that none is left alone at the end."""


def place(nodeid):
    """The first chain that has a test, and the place of its file there."""
    name = nodeid.partition("::")[0].removeprefix("tests/lab/test_").removesuffix(".py")
    wanted = CURRENT_ID if CURRENT_ID in nodeid else ""
    for number, (engine, files) in enumerate(CHAINS):
        if engine == wanted and name in files.split():
            return number, files.split().index(name)
    return len(CHAINS), 0


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """After pytest's own, which groups tests by the parameters of their fixtures."""

    def weight(item):
        chain, file = place(item.nodeid)
        late = chain == CHAINS.index(("", MIXED)) and "deployed" in item.fixturenames
        return item.get_closest_marker("lab") is None, chain, late, file

    items.sort(key=weight)


class ByChain(LoadFileScheduling):
    def _split_scope(self, nodeid):
        chain, _ = place(nodeid)
        return f"chain {chain}" if chain < len(CHAINS) else super()._split_scope(nodeid)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    return ByChain(config, log) if config.getoption("dist") == "loadfile" else None
