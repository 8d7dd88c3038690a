"""Refusals and rolling restart plans of the deployment pipeline. tests/lab covers the rest."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.golden.sessions import open_session
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, converge_site
from tests.unit.sessions import FakeSessionFleet

from overweave.checks.proof.choice import OVERLAY_ONLY
from overweave.checks.validate import validate
from overweave.core.errors import ConnectionProblem, FleetError, Refused, UsageError, raise_refusals
from overweave.core.model import SWARM, ImageArchive
from overweave.core.not_asked import UnreachableHosts
from overweave.network.engines.images import refuse_missing_archives
from overweave.network.engines.rolling_restart import make_rolling_restart, make_rolling_upgrade
from overweave.operations.engines import UpgradeEngines
from overweave.operations.teardown import make_teardown
from overweave.remote.steps import AwaitLeader, JoinGossip, PassGate, RestartEngine, UpgradeEngine


def test_missing_archive_is_refused_only_for_needed_image(tmp_path):
    fleet = Site().fleet
    (tmp_path / "busybox.tar").touch()
    archives = {
        "consul:1.8.7": ImageArchive(tmp_path / "consul.tar"),
        "busybox:1.36": ImageArchive(tmp_path / "busybox.tar"),
        "not-used:1": ImageArchive(tmp_path / "other.tar"),
    }
    found = refuse_missing_archives(replace(fleet, images=replace(fleet.images, archives=archives)))
    assert [str(e) for e in found] == [
        f"image archive {tmp_path}/consul.tar for consul:1.8.7: no such file\n"
        "  -> create it with `docker save -o consul.tar consul:1.8.7`"
    ]


def test_one_precondition_error_is_raised_as_is_and_several_as_a_combined_error():
    raise_refusals([])
    one, two = Refused("x", host="a"), Refused("y", host="b")
    with pytest.raises(Refused) as caught:
        raise_refusals([one])
    assert caught.value is one
    with pytest.raises(FleetError, match=r"^a: x\nb: y$"):
        raise_refusals([one, two])


class RollingSite:
    """Three hosts, of which the first is the only store server or swarm manager."""

    def __init__(self, swarm=False):
        of_swarm = {"backend": SWARM, "swarm": {"managers": 1}, "store": {}}
        self.site = Site(inventory_of(3, **(of_swarm if swarm else {"store": {"servers": 1}})))

    def session(self):
        return SimpleNamespace(fleet=self.site.fleet)

    def upgrade(self, version):
        return make_rolling_upgrade(self.session(), self.site.facts(), "apt-get install it", version)


def test_rolling_docker_restart_handles_cluster_store_servers_last():
    rolling = RollingSite()
    plans = make_rolling_restart(rolling.session(), rolling.site.facts())
    assert [[type(step) for step in plan.steps] for plan in plans] == [
        [RestartEngine, JoinGossip, PassGate],
        [RestartEngine, JoinGossip, PassGate],
        [RestartEngine, AwaitLeader, JoinGossip, PassGate],
    ]
    assert [plan.steps[0].host for plan in plans] == ["host2", "host3", "host1"]


def test_swarm_rolling_restart_handles_managers_last_and_plans_no_gossip_rejoin_step():
    rolling = RollingSite(swarm=True)
    plans = make_rolling_restart(rolling.session(), rolling.site.facts())
    assert [plan.steps[0] for plan in plans] == [
        RestartEngine(name, "it was asked for") for name in ("host2", "host3", "host1")
    ]
    assert [[type(step) for step in plan.steps[1:]] for plan in plans] == [[PassGate]] * 3


def test_rolling_upgrade_skips_hosts_at_target_version():
    rolling = RollingSite()
    rolling.site.boxes["host2"].version = "20.10.24+dfsg1"
    plans = rolling.upgrade("20.10.24")
    assert [plan.steps[0] for plan in plans] == [
        UpgradeEngine(name, "its engine is another one", "apt-get install it", "20.10.24")
        for name in ("host3", "host1")
    ]
    assert rolling.upgrade("20.10") == []


def test_upgrade_refuses_malformed_version_and_docker_too_new_for_cluster_store_in_use():
    with pytest.raises(Refused) as refused:
        UpgradeEngines(version="26.1").propose(open_session(RollingSite().site))
    assert str(refused.value) == (
        "Docker 26.1 has no cluster store, and would not start with the flags for it\n"
        "  -> `overweave runbook.leave-cluster-store` moves the fleet to a swarm first"
    )
    assert (
        len(UpgradeEngines(version="26.1").propose(open_session(RollingSite(swarm=True).site)).details) == 3
    )
    with pytest.raises(UsageError) as wrong:
        RollingSite().upgrade("latest")
    assert str(wrong.value) == "--to latest: this is not a version of Docker\n  -> for example --to 20.10.24"


@pytest.mark.parametrize("wanted", [{}, SWARM_SETTINGS])
def test_teardown_is_refused_while_user_containers_are_attached(wanted):
    site = Site(inventory_of(3, **wanted))
    converge_site(site)
    session = SimpleNamespace(fleet=site.fleet)
    for name in ("web", "db", "a", "b", "c", "d"):
        site.boxes["host1"].containers[name] = ["nginx", True, {}, ("bridge", "overweave")]
    site.boxes["host2"].containers |= {
        "client": ["nginx", True, {}, ("overweave",)],
        "elsewhere": ["nginx", True, {}, ("bridge",)],
        "stopped": ["nginx", False, {}, ("overweave",)],
    }
    with pytest.raises(FleetError) as refused:
        make_teardown(session, site.facts())
    assert refused.value.exit_code == Refused.exit_code
    assert str(refused.value) == (
        "host1: containers are on the overlay here: a, b, c and 3 more\n"
        "  -> take them off it with `for c in a b c d db web; do docker network disconnect overweave $c; "
        "done` there, or remove them\n"
        "host2: containers are on the overlay here: client, stopped (stopped)\n"
        "  -> take them off it with `for c in client stopped; do docker network disconnect overweave $c; "
        "done` there, or remove them"
    )
    # Where the network is gone already, nobody is in the way.
    del site.shared["overweave"]
    assert make_teardown(session, site.facts())


def test_validate_command_reports_missing_network_before_fetching_any_image():
    fleet = FakeSessionFleet()
    with pytest.raises(Refused) as refused:
        validate(fleet.session(), OVERLAY_ONLY)
    assert str(refused.value) == (
        "there is no overlay network overweave on host1, host2, host3\n"
        "  -> `overweave deploy-overlay` makes it; --network NAME proves another"
    )
    assert not any("image" in what for _, what in fleet.said)


@pytest.mark.parametrize("wanted", [{}, SWARM_SETTINGS])
def test_connectivity_validation_refuses_to_run_with_only_one_host(wanted):
    with pytest.raises(UsageError) as refused:
        validate(FakeSessionFleet(3, **wanted).session("host1"), OVERLAY_ONLY)
    assert refused.value.exit_code == 2
    assert str(refused.value) == (
        "a proof needs two hosts, and host1 is the only one here\n  -> name more hosts, as in -H host1,host2"
    )


def test_validate_fails_when_only_single_host_is_reachable():
    session = FakeSessionFleet(3).session("host1")
    gone = {n: ConnectionProblem("no answer", host=n) for n in ("host2", "host3")}
    session.not_asked = UnreachableHosts(("host1", "host2", "host3"), gone)
    with pytest.raises(FleetError) as refused:
        validate(session, OVERLAY_ONLY)
    assert refused.value.exit_code == 3
    assert "a proof needs two hosts, and host1 is the only one here that answers" in str(refused.value)
