"""What can't be moved to a swarm is refused by name, before anything changes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.operations.migrate.preflight import check_migration_preconditions, choose_swarm_pool
from overweave.remote.facts.swarm.migration import IpamPool, StoreOverlay
from overweave.remote.facts.swarm.nodes import SwarmMembership

from . import moves
from .test_moves import make_store_fleet
from .test_plans import make_deployed_site


def list_finding_lines(site):
    found = (finding for finding in check_migration_preconditions(site) if finding.check != "move.restart")
    return [f"{finding.where}: {finding.line}" if finding.where else finding.line for finding in found]


def with_networks(site, *networks):
    state = {n: replace(moving, networks=(*moving.networks, *networks)) for n, moving in site.state.items()}
    return replace(site, state=state)


def with_engine(site, name, **changes):
    host = site.facts.hosts[name]
    hosts = site.facts.hosts | {name: replace(host, engine=replace(host.engine, **changes))}
    return replace(site, facts=replace(site.facts, hosts=hosts))


def with_container(site, name, **changes):
    seen = site.state["host1"]
    containers = seen.containers | {name: replace(seen.containers[name], **changes)}
    return replace(site, state=site.state | {"host1": replace(seen, containers=containers)})


AUX_ADDRESS_WARNING = (
    "warning: network shop reserves 10.77.0.9 (--aux-address): a swarm may give these addresses to containers"
)


def test_valid_fleet_passes_migration_checks_with_only_a_reserved_address_warning():
    assert list_finding_lines(make_store_fleet().site()) == [AUX_ADDRESS_WARNING]


@pytest.mark.parametrize(("version", "warned"), [("20.10.5", ["host1"]), ("20.10.24", [])])
def test_migration_warns_on_old_docker_if_host_has_just_one_container_on_a_network(version, warned):
    site = with_engine(make_store_fleet().site(), "host1", version=version)
    assert [
        finding.host for finding in check_migration_preconditions(site) if finding.check == "move.restart"
    ] == warned


UNSUPPORTED_NETWORKS = [
    (
        {"name": "ingress"},
        "error: network ingress has a name that every swarm uses itself -> move its containers to a "
        "network with another name",
    ),
    (
        {"name": "shop.db"},
        "error: network shop.db has a name that no swarm accepts -> move its containers to another network: "
        "a swarm's networks have names of letters, digits, '-' and '_', which end with a letter or a digit",
    ),
    (
        {"driver": "weave"},
        "error: network n uses the driver weave, which is not one of Docker's own -> see the plugin's "
        "documentation",
    ),
    (
        {"ipam": "infoblox"},
        "error: network n gets its addresses from the driver infoblox, which is not one of Docker's own -> "
        "remove the network, or create it again without that driver",
    ),
    (
        {"ipv6": True},
        (
            "error: network n has IPv6, which overlays of a swarm don't support -> create it again without "
            "--ipv6"
        ),
    ),
    (
        {"options": {"encrypted": ""}},
        "error: network n is encrypted, so no container could join it so far -> remove it, and create it "
        "again after the migration",
    ),
    (
        {"name": "overweave", "id": "another"},
        "error: the store has several networks called overweave -> remove all but one: `docker network rm "
        "ID`",
    ),
]


@pytest.mark.parametrize(("changes", "error"), UNSUPPORTED_NETWORKS)
def test_migration_refuses_network_unsupported_by_swarm(changes, error):
    overlay = replace(StoreOverlay("id of n", "n", "overlay", (IpamPool("10.5.0.0/24"),)), **changes)
    found = list_finding_lines(with_networks(make_store_fleet().site(), overlay))
    assert sorted(found) == sorted([error, AUX_ADDRESS_WARNING])


def test_migration_is_refused_if_cluster_store_lacks_the_configured_network():
    site = make_store_fleet().site()
    seen = {n: replace(state, networks=state.networks[1:]) for n, state in site.state.items()}
    assert (
        "error: the store has no network overweave -> run `overweave deploy-overlay` to create it, or name "
        "another one with --network"
    ) in list_finding_lines(replace(site, state=seen))


def test_migration_refuses_etcd_store():
    site = make_store_fleet().site()
    host = site.facts.hosts["host2"]
    arguments = tuple(a.replace("=consul://", "=etcd://") for a in host.unit.arguments)
    unit = replace(host.unit, arguments=arguments)
    hosts = site.facts.hosts | {"host2": replace(host, unit=unit)}
    found = list_finding_lines(replace(site, facts=replace(site.facts, hosts=hosts)))
    assert (
        "host2: error: the engine uses a store in etcd, and only a store in Consul can be migrated -> run "
        "`overweave destroy-overlay`, then `overweave deploy-overlay --backend swarm`"
    ) in found


UNSUPPORTED_ENGINES = [
    (
        {"version": "1.12.6"},
        "host2: error: the host has Docker 1.12.6, without attachable networks -> see `overweave backends`",
    ),
    (
        {"live_restore": True},
        "host2: error: the host has live-restore, which forbids it -> see `overweave backends`",
    ),
    ({"running": False}, "host2: error: the engine is down -> start it: `systemctl start docker`"),
    (
        {"member": SwarmMembership("active", "n")},
        "host2: error: the host is already in a swarm, which this migration did not make -> run `docker "
        "swarm leave` there if nothing needs that swarm, or leave the host out",
    ),
]


@pytest.mark.parametrize(("changes", "error"), UNSUPPORTED_ENGINES)
def test_migration_refuses_engine_that_cannot_join_swarm(changes, error):
    assert error in list_finding_lines(with_engine(make_store_fleet().site(), "host2", **changes))


def test_migration_refuses_dockerd_with_hand_set_or_missing_cluster_store_flags():
    fleet = make_store_fleet()
    fleet.hosts["host2"].drop_in = ""
    assert (
        "host2: error: the engine has a cluster store that Overweave did not configure -> remove the "
        "cluster flags from its unit or daemon.json, then run `overweave deploy-overlay`"
    ) in list_finding_lines(fleet.site())
    fleet.hosts["host2"].flags = False
    assert (
        "host2: error: the engine has no cluster store -> run `overweave deploy-overlay` first, or leave the "
        "host out and `overweave add-host` it afterwards"
    ) in list_finding_lines(fleet.site())


def test_migration_refuses_store_used_by_unlisted_engine():
    site = make_store_fleet().site()
    store = replace(
        site.facts.part(ClusterFacts).store,
        nodes=site.facts.part(ClusterFacts).store.nodes | {"10.0.0.99:2376"},
    )
    assert (
        "error: other engines use this store: 10.0.0.99:2376 -> name all hosts of the overlay: these engines "
        "would lose their overlay with the store"
    ) in list_finding_lines(replace(site, facts=site.facts.with_part(ClusterFacts, store=store)))


def test_migration_refuses_auto_remove_container_and_network_given_by_id():
    site = with_container(make_store_fleet().site(), "web", removes_itself=True, mode="id of overweave")
    assert list_finding_lines(site) == [
        AUX_ADDRESS_WARNING,
        "host1: error: container web removes itself when it stops (--rm) -> wait until it has ended, or "
        "run it without --rm",
        "host1: error: container web was created with the id of network overweave instead of its name: the "
        "network gets another id in the swarm -> create the container again with --network overweave",
    ]


def test_migration_refuses_network_whose_first_two_ips_are_static_container_ips():
    fleet = make_store_fleet()
    for number, name in ((128, "web"), (129, "job")):
        seats = {"shop": ["id of shop", {"IPAMConfig": {"IPv4Address": f"10.77.0.{number}"}}]}
        fleet.hosts["host1"].containers[name] = [True, "shop", seats]
    assert list_finding_lines(fleet.site())[1:] == [
        "error: containers have the first addresses of network shop as fixed ones: 10.77.0.128, "
        "10.77.0.129: a swarm needs one of them for itself -> run `docker network disconnect shop "
        "CONTAINER`, and connect it with another --ip"
    ]


def test_swarm_pool_avoids_used_ranges_unless_configured():
    site = make_store_fleet().site()
    assert choose_swarm_pool(site) == "10.240.0.0/12", "the hosts are in 10.0.0.0/24"
    taken = StoreOverlay(
        "id of n", "n", "overlay", (IpamPool("10.0.0.0/24", "10.0.0.1"), IpamPool("10.254.0.0/16"))
    )
    assert choose_swarm_pool(with_networks(site, taken)) == "10.224.0.0/12"
    configured = make_deployed_site(moves.make_store_inventory(swarm={"pool": "172.30.0.0/16"}))
    assert choose_swarm_pool(replace(site, facts=site.facts.with_fleet(configured.fleet))) == "172.30.0.0/16"
