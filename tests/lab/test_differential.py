"""A network across hosts behaves like a user-defined bridge on one host.

docs/reference/differences.md lists the exceptions.
All scenarios run once on a bridge, which supplies the expected values, and once on each backend.
"""

from __future__ import annotations

import pytest
from tests.lab.bed import open_bed
from tests.lab.differential import projects, runs, table
from tests.lab.marks import CURRENT
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.slot import SLOT, create_fresh_lab

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    lab = create_fresh_lab(f"df{SLOT}", hosts=3, subnet=f"10.93.{170 + SLOT}.0/24", engines=[CURRENT])
    with open_bed(lab, tmp_path_factory.mktemp("differential")) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"store": {}})
        runs.prepare_hosts(bed)
        yield bed


@pytest.fixture(scope="module")
def on_bridge(hosts):
    results = runs.run_on_bridge(hosts)
    assert not results.errors, "\n".join(results.errors.values())
    return results


@pytest.fixture(scope="module", params=table.BACKENDS)
def backend(request):
    return request.param


@pytest.fixture(scope="module")
def across_hosts(hosts, on_bridge, backend):
    assert ALL_PAIRS_GREEN in hosts.deploy("--backend", backend, *projects.write_files(hosts)).ok().out
    yield runs.run_across_hosts(hosts, on_bridge.values | table.read_column(backend))
    hosts.fab("destroy-overlay", "--yes").ok()


def test_documented_bridge_behaviour_matches_observed(on_bridge):
    documented = table.read_column(table.BRIDGE)
    assert documented == {
        what: on_bridge.values.get(what, "no scenario observes this") for what in documented
    }


@pytest.mark.parametrize("scenario", [scenario.__name__ for scenario in runs.ALL_SCENARIOS])
def test_backend_differs_from_bridge_exactly_as_documented(on_bridge, across_hosts, backend, scenario):
    assert scenario not in across_hosts.errors, across_hosts.errors[scenario]
    expected, seen = on_bridge.seen[scenario], across_hosts.seen[scenario]
    assert seen.keys() == expected.keys()
    differences = {what: value for what, value in seen.items() if value != expected[what]}
    assert differences == {what: value for what, value in table.read_column(backend).items() if what in seen}


@pytest.mark.parametrize("batch", runs.BATCHES)
def test_health_check_passes_while_containers_of_bridge_comparison_scenarios_run(across_hosts, batch):
    assert ALL_PAIRS_GREEN in across_hosts.checks[batch].ok().out
