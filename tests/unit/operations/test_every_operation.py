"""Every operation runs through `run_operation` on a simulated site, with its real planners.

A new operation needs a row in `CASES`. If it plans by asking the hosts' program for projects, the row goes
into tests/kernel/test_project_operations.py.
"""

from __future__ import annotations

import inspect
import pkgutil
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path

import pytest
from tests.golden.sessions import open_session
from tests.golden.site import Site
from tests.kernel.test_project_operations import CASES as PROJECT_CASES
from tests.unit.operations import sites
from tests.unit.operations.promises import Expected, Reach, check_promises

import overweave.operations
from overweave.backends.cluster_store.servers.run import AddServers, RemoveServer, ReplaceServer
from overweave.core.model import ALL_AT_ONCE
from overweave.operations import (
    deploy,
    destroy,
    engines,
    hosts,
    maintenance,
    networks,
    repair,
    secrets,
    store,
    store_servers,
    swarm,
    tuning,
    tunnel,
)
from overweave.operations.change import ChangeProjects, RecordFirstRelease
from overweave.operations.holding import HoldServices
from overweave.operations.migrate.operation import FinishMigration, Migrate
from overweave.operations.model import Operation
from overweave.traffic.bench.measure import BenchOptions


@dataclass(frozen=True)
class Case(Expected):
    """An operation, and a site on which it has work."""

    operation: Operation
    make_site: Callable[[], Site]


def discard_backup(backup):
    return Path("backup")


CASES = {
    "deploy-overlay": Case(deploy.Deploy(), sites.make_swarm_with_a_new_host, questions=0),
    "change-network": Case(deploy.ChangeNetwork(), sites.make_swarm_that_wants_another_subnet),
    "add-host": Case(hosts.AddHosts(("host4",)), sites.make_swarm_with_a_new_host, questions=0),
    "remove-host": Case(hosts.RemoveHost("host4"), sites.make_swarm),
    "remove-host --dead": Case(hosts.RemoveDeadHost("host4"), sites.make_swarm_with_a_dead_host),
    "replace-host": Case(hosts.ReplaceHost("host2"), sites.make_swarm_with_a_replaced_machine),
    "destroy-overlay": Case(destroy.DestroyOverlay(), sites.make_swarm, translates=False),
    "recover-lost-swarm": Case(swarm.RecoverSwarm("host1"), sites.make_swarm_without_quorum),
    "replace-address": Case(swarm.ReplaceAddress("host4"), sites.make_swarm_with_a_moved_host),
    "unlock-swarm": Case(
        swarm.UnlockSwarm(), sites.make_swarm_with_a_locked_manager, questions=0, translates=False
    ),
    "rotate-join-tokens": Case(secrets.RotateJoinTokens(), sites.make_swarm, questions=0, translates=False),
    "rotate-unlock-key": Case(
        secrets.RotateUnlockKey(), sites.make_swarm_with_autolock, questions=0, translates=False
    ),
    "rotate-gossip-key": Case(
        secrets.RotateGossipKey(), sites.make_consul_site, questions=0, translates=False
    ),
    "rotate-tunnel-keys": Case(
        secrets.RotateTunnelKeys(), sites.make_swarm_in_a_tunnel, questions=0, translates=False
    ),
    "rotate-secrets": Case(
        secrets.RotateAgentKeys(tunnel=True), sites.make_swarm_in_a_tunnel, questions=0, translates=False
    ),
    "rotate-certificates": Case(
        secrets.RotateCertificates(), sites.make_swarm, questions=0, translates=False
    ),
    "store-add-server": Case(
        store_servers.ChangeServers(AddServers(("host4",)), "host4"), sites.make_consul_site, translates=False
    ),
    "store-remove-server": Case(
        store_servers.ChangeServers(RemoveServer("host3"), "host3"), sites.make_consul_site, translates=False
    ),
    "store-replace-server": Case(
        store_servers.ChangeServers(ReplaceServer("host3"), "host3"), sites.make_consul_site, translates=False
    ),
    "store-upgrade": Case(
        store_servers.UpgradeStore("consul:1.9.0", discard_backup), sites.make_consul_site, translates=False
    ),
    "store-recover-quorum": Case(
        store_servers.RecoverQuorum("host1"), sites.make_consul_site_without_quorum, translates=False
    ),
    "recover-lost-quorum": Case(
        store_servers.RecoverStore("host1"), sites.make_consul_site_without_quorum, questions=3
    ),
    "maintain-host: patch": Case(maintenance.PatchHost("host4", "true"), sites.make_swarm, translates=False),
    "maintain-host: reboot": Case(maintenance.Reboot("host4"), sites.make_swarm, translates=False),
    "store-restore": Case(
        store.RestoreStore(sites.take_backup(), discard_backup, lambda checkup, plan: None),
        sites.make_consul_site,
    ),
    "apply-networks": Case(networks.ApplyNetworks(), sites.make_swarm_that_lacks_a_network, questions=0),
    "leave-tunnel": Case(tunnel.LeaveTunnel(ALL_AT_ONCE), sites.make_swarm_that_leaves_its_tunnel),
    "repair": Case(
        repair.Repair(), sites.make_swarm_with_a_stopped_anchor, questions=0, reach=Reach.FIRST_PLAN
    ),
    "rolling-engine-restart": Case(engines.RestartEngines(), sites.make_swarm, reach=Reach.FIRST_PROOF),
    "engine-upgrade": Case(
        engines.UpgradeEngines(version="28.5.2", command="true"),
        sites.make_swarm,
        translates=False,
        reach=Reach.FIRST_PROOF,
    ),
    "bench-overlay --tune": Case(
        tuning.Tune(BenchOptions()), sites.make_swarm, translates=False, reach=Reach.FIRST_PROOF
    ),
    "bench-overlay --untune": Case(tuning.Untune(), sites.make_tuned_swarm, questions=0, translates=False),
    "migrate": Case(Migrate("swarm"), sites.make_store_with_a_client, reach=Reach.FIRST_PLAN),
    "migrate --finish": Case(FinishMigration(), sites.make_migrated_swarm),
    "store-rebuild": Case(store.RebuildStore(), sites.make_consul_site_with_a_stopped_store),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_operation_changes_only_what_it_has_shown_and_translations_follow(case):
    site = case.make_site()

    def read_state():
        # Certificates that were issued but not written are on no host.
        return deepcopy({key: value for key, value in vars(site).items() if key != "issued"})

    check_promises(
        lambda session: case.operation, partial(open_session, site), read_state, case, sites.PROJECT
    )


def test_each_operation_has_a_case():
    found = pkgutil.walk_packages(overweave.operations.__path__, "overweave.operations.")
    classes = {
        kind
        for module in found
        for _, kind in inspect.getmembers(import_module(module.name), inspect.isclass)
    }
    operations = {kind for kind in classes if issubclass(kind, Operation) and not inspect.isabstract(kind)}
    tested = {type(case.operation) for case in CASES.values()} | {
        case.kind for case in PROJECT_CASES.values()
    }
    # One needs a session that skips a host, so test_holding.py has its case. Those that read a project's
    # files have theirs in tests/kernel/test_change_operation.py.
    assert operations == {*tested, HoldServices, ChangeProjects, RecordFirstRelease}
