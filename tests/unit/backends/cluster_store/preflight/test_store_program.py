"""Checks of the Consul installed on the hosts, when the store runs as a service."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.preflight.store import check_consul_binaries
from overweave.core.findings import Severity


def check_installed_consul(versions=None, *, without=(), **store):
    site = Site(inventory_of(3, store={"run_as": "service", "servers": 3} | store))
    for name in without:
        site.boxes[name].service = {"program": ""}
    facts = site.facts().with_part(ClusterFacts, programs=dict(zip(site.boxes, versions or (), strict=False)))
    return check_consul_binaries(facts)


def test_host_without_consul_binary_is_refused():
    (its,) = check_installed_consul(without=["host2"])
    assert str(its.refusal()) == (
        "host2: Consul is not installed, and the store is to run as a service\n"
        "  -> `apt-get install consul`, or remove `run_as: service` from the inventory"
    )


def test_consul_binary_is_required_only_on_hosts_running_service():
    assert check_installed_consul(without=["host2", "host3"], servers=1) == []
    assert check_installed_consul(without=["host2"], run_as="container") == []


@pytest.mark.parametrize(
    ("versions", "severity", "seen"),
    [
        (("1.8.7", "1.8.7", "1.8.19"), None, ""),
        (("1.8.7", "", ""), None, ""),
        (
            ("1.10.1", "1.8.7", "1.8.7"),
            Severity.WARNING,
            "hosts have Consul 1.8.7 (host2, host3), 1.10.1 (host1)",
        ),
        (
            ("1.8.7", "1.8.7", "1.11.0"),
            Severity.ERROR,
            "hosts have Consul 1.8.7 (host1, host2), 1.11.0 (host3)",
        ),
        (
            ("1.21.0", "2.0.0", "2.0.0"),
            Severity.ERROR,
            "hosts have Consul 1.21.0 (host1), 2.0.0 (host2, host3)",
        ),
    ],
)
def test_small_consul_version_gap_between_hosts_warns_and_large_gap_is_error(versions, severity, seen):
    its = [(f.severity, f.seen) for f in check_installed_consul(versions)]
    assert its == ([(severity, seen)] if severity else [])


def test_consul_older_than_1_5_is_refused():
    (its,) = check_installed_consul(("1.4.5", "1.5.0", "1.5.3"))[:1]
    assert str(its.refusal()) == (
        "host1: Consul 1.4.5 can't create tokens with a given secret, which engines need\n"
        "  -> use Consul 1.5 or later"
    )
