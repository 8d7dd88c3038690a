"""What only a version says; what else forbids an overlay is in tests/golden."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deployed

from overweave.backends.cluster_store.preflight.engine import store_support
from overweave.core.engine_versions import version
from overweave.overlay.plan import plan_deployment
from overweave.remote.journal import causes


@pytest.mark.parametrize(
    ("text", "numbers"),
    [
        ("20.10.24+dfsg1", (20, 10, 24)),
        ("20.10.5+dfsg1-1+deb11u2", (20, 10, 5)),
        ("17.05.0-ce", (17, 5, 0)),
        ("1.13.1", (1, 13, 1)),
        ("22.06.0-beta.0", (22, 6, 0)),
        ("26.1.5", (26, 1, 5)),
        ("dev", ()),
        ("", ()),
    ],
)
def test_versions_as_engines_and_packages_write_them(text, numbers):
    assert version(text) == numbers


@pytest.mark.parametrize(
    ("text", "allowed"),
    [("1.13.1", True), ("20.10.24", True), ("22.05", True), ("22.06.0-beta.0", False), ("23.0.0", False)],
)
def test_the_last_line_with_a_cluster_store_is_20_10(text, allowed):
    site = Site(inventory_of(3, backend="consul"))
    for box in site.boxes.values():
        box.version = text
    try:
        planned = bool(plan_deployment(site.facts()))
    except Exception as e:
        planned = "has no cluster store: it was removed after 20.10" not in str(e)
    assert planned is allowed


AGAIN = "install Docker 20.10 again on the host, then `systemctl reset-failed docker; systemctl start docker`"


@pytest.mark.parametrize(
    ("upgraded", "fix"),
    [
        (
            ["host2"],
            f"{AGAIN}; if you can't, and it runs no Consul server: delete "
            "/etc/systemd/system/docker.service.d/*-overweave.conf there, `systemctl daemon-reload`, "
            "start the engine as above, `fab migrate` the other hosts with -H, then `fab add-host host2`",
        ),
        (
            ["host1", "host2", "host3"],
            f"{AGAIN}; if you can't, recreate the overlay in a swarm: `fab destroy-overlay`, then "
            "`fab deploy-overlay --backend swarm`",
        ),
    ],
)
def test_an_upgrade_that_took_the_cluster_store_away_has_ways_out(upgraded, fix):
    """The engine is still given the flags for its store, and does not start."""
    site = deployed()
    for name in upgraded:
        site.boxes[name].version, site.boxes[name].running = "26.1.5", False
    found = store_support(site.facts())
    assert [(finding.host, finding.fix) for finding in found] == [(name, fix) for name in upgraded]
    (cause,) = causes("unknown flag: --cluster-store")
    assert cause.remedy.startswith(AGAIN), "whoever reads the journal is told the same"
