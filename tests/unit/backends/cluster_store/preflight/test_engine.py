"""Preflight checks that depend only on the engine's version. tests/golden covers the other refusals."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.preflight.engine import check_store_support
from overweave.core.engine_versions import parse_docker_version
from overweave.core.errors import FleetError
from overweave.deploy.plan import plan_deployment
from overweave.remote.journal import find_logged_causes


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
def test_engine_and_package_version_strings_are_parsed(text, numbers):
    assert parse_docker_version(text) == numbers


@pytest.mark.parametrize(
    ("text", "allowed"),
    [("1.13.1", True), ("20.10.24", True), ("22.05", True), ("22.06.0-beta.0", False), ("23.0.0", False)],
)
def test_cluster_store_is_refused_from_engine_22_06(text, allowed):
    site = Site(inventory_of(3, backend="consul"))
    for box in site.boxes.values():
        box.version = text
    if allowed:
        assert plan_deployment(site.facts()).steps
    else:
        with pytest.raises(FleetError, match=r"has no cluster store: it was removed after 20\.10"):
            plan_deployment(site.facts())


REINSTALL_HINT = (
    "install Docker 20.10 again on the host, then `systemctl reset-failed docker; systemctl start docker`"
)


@pytest.mark.parametrize(
    ("upgraded", "fix"),
    [
        (
            ["host2"],
            f"{REINSTALL_HINT}; if you can't, and it runs no Consul server: delete "
            "/etc/systemd/system/docker.service.d/*-overweave.conf there, `systemctl daemon-reload`, "
            "start the engine as above, `overweave migrate` the other hosts with -H, then `overweave "
            "add-host host2`",
        ),
        (
            ["host1", "host2", "host3"],
            f"{REINSTALL_HINT}; if you can't, recreate the overlay in a swarm: `overweave destroy-overlay`, "
            "then "
            "`overweave deploy-overlay --backend swarm`",
        ),
    ],
)
def test_docker_upgraded_to_version_without_cluster_store_gets_recovery_instructions(upgraded, fix):
    """The engine is still given the flags for its store, and does not start."""
    site = make_deployed_site()
    for name in upgraded:
        site.boxes[name].version, site.boxes[name].running = "26.1.5", False
    found = check_store_support(site.facts())
    assert [(finding.host, finding.fix) for finding in found] == [(name, fix) for name in upgraded]
    (cause,) = find_logged_causes("unknown flag: --cluster-store")
    assert cause.remedy.startswith(REINSTALL_HINT), "whoever reads the journal is told the same"
