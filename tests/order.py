"""The order of the tests, and which of them share a worker.

To deploy on a worker's hosts, and to clean them, takes longer than most tests. So files that need them alike
follow each other on one worker. No test depends on that: its fixture makes the hosts as it needs them.
"""

import pytest
from xdist.scheduler import LoadFileScheduling

CHAINS = (
    "store_servers",
    "audit hostile lock store silent_hosts reports bench trace tunnel_move runbooks secrets store_service",
    "preflight_hosts refusals doctor",
    "take_back interrupt migrate",
    "batches preflight_pairs diagnosis",
    "deploy data_lost boot",
    "commands access proof faults drop_in",
    "hosts",
    "apply_networks names nodes swarm scenarios tunnel ssh",
    "world",
    "etcd",
    "engines",
)
"""Files of tests/lab, a chain for one worker in each line. The longest come first, so that none is left
alone at the end."""
CLEAN_FIRST = {f"tests/lab/test_{name}.py" for name in ("audit", "hostile", "lock", "store")}
"""Files with few tests on clean hosts, which run at the start of their chain."""
PLACES = {
    f"tests/lab/test_{name}.py": (number, place)
    for number, chain in enumerate(CHAINS)
    for place, name in enumerate(chain.split())
}


def pytest_collection_modifyitems(items):
    def weight(item):
        file = item.nodeid.partition("::")[0]
        chain, place = PLACES.get(file, (len(CHAINS), 0))
        early = file in CLEAN_FIRST and "clean" in item.fixturenames
        return item.get_closest_marker("lab") is None, chain, not early, place

    items.sort(key=weight)


class ByChain(LoadFileScheduling):
    def _split_scope(self, nodeid):
        file = super()._split_scope(nodeid)
        return CHAINS[PLACES[file][0]] if file in PLACES else file


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    return ByChain(config, log) if config.getoption("dist") == "loadfile" else None
