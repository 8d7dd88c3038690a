"""A port that closes to other hosts is a failure only if it has been open, and a listed visit has it."""

import json
import sys

import pytest
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_visits import LISTED, run, write_api

pytestmark = pytest.mark.kernel

PROBE = """\
import json, sys
from overweave.agent.check.listed_ports import ListedPortWatch
from overweave.agent.model.records import REMOTE_PORT, Result
watch, result = ListedPortWatch(), Result(REMOTE_PORT, address="192.0.2.1", problem=sys.argv[1])
print(json.dumps([watch.review_result(result._replace(port=port)).check for port in (18081, 5432)]))
"""


def review_probes(host, problem):
    """Return the checks under which a new process reports a listed port and another one."""
    host.engine.locate("/mnt/probe.py").write_text(PROBE)
    host.do(f"{sys.executable} /mnt/probe.py '{problem}' > /mnt/found")
    return json.loads(host.engine.locate("/mnt/found").read_text())


def test_only_a_listed_port_that_has_been_open_fails_when_it_is_closed(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop")
    write_api(shop, "http", "shop.test")
    run(shop, "up", visits=LISTED)
    shop.b.do("mount -o remount,rw /run/overweave/cache")
    assert review_probes(shop.b, "no answer") == review_probes(shop.b, "") == ["ports.remote"] * 2
    assert review_probes(shop.b, "no answer") == ["ports.listed", "ports.remote"]
