"""A stock nginx reaches its service after a host is removed, replaced or taken back, or a swarm recovered.

In each test the address that nginx has looked up stops being one of the service.
"""

from __future__ import annotations

import shutil

import pytest
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed
from tests.lab.swarms import await_node
from tests.lab.test_addresses import SITE, Site
from tests.lab.test_swarm import CERTIFICATE, LIST_REACHABLE_NODES
from tests.lab.test_up import load_clients

from overweave.lab import Lab, faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab


@pytest.fixture
def site(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        yield Site(bed, "site")


def get_address(site, number):
    return str(site.bed.hosts[number - 1].address)


def start_with_a_replica_that_nginx_does_not_know(site, *options):
    """Leave nginx with the address of `web` on host 2, and nothing else there. Host 3 has a second `web`.

    Monitors would lead nginx there before the task under test does.
    """
    site.write({"compose.yaml": SITE})
    site.write_versions(1, 1)
    site.up(*site.place(proxy=1, admin=1, web=2), *options).ok()
    with site.expect_restarts("web@3"):
        site.up(*site.place(web=23), "--no-monitor").ok()


def test_nginx_reaches_the_remaining_replica_after_replace_host(site):
    bed = site.bed
    start_with_a_replica_that_nginx_does_not_know(site)
    proxy = site.list_containers()["proxy@1"]
    bed.lab.host("host2").erase()
    Lab.up(bed.lab.spec.name, hosts=3)
    shutil.copy(bed.lab.known_hosts, bed.home / ".ssh/known_hosts")
    assert site.fetch_pages() == ["lost", "admin-1"]

    assert "site_default" in site.run("replace-host", get_address(site, 2), "--dry-run").ok().out
    site.run("replace-host", get_address(site, 2)).ok()
    assert (site.fetch_pages(), site.list_containers()["proxy@1"]) == (["web-1", "admin-1"], proxy)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_nginx_reaches_the_remaining_replica_after_a_dead_host_is_removed(site, backend):
    start_with_a_replica_that_nginx_does_not_know(site, f"--backend={backend}")
    drill.power_off_hosts(site.bed.hosts[1:2])
    if backend == "swarm":
        await_node(site.bed, "host2", "Down")
    assert site.fetch_pages() == ["lost", "admin-1"]

    site.run("remove-host", get_address(site, 2), "--dead").ok()
    assert site.fetch_pages() == ["web-1", "admin-1"]


def test_nginx_reaches_the_remaining_replica_after_a_lost_swarm_is_recovered(site):
    bed = site.bed
    start_with_a_replica_that_nginx_does_not_know(site)
    # The recovery restarts the manager's engine. On a worker, nginx runs on, and keeps what it has looked up.
    bed.do("host3", "docker node demote host1")
    subject = f"openssl x509 -noout -subject -in {CERTIFICATE}"
    wait_for(lambda: "swarm-worker" in bed.do("host1", subject), 60, "host1 to be a worker")
    proxy = site.list_containers()["proxy@1"]
    drill.power_off_hosts(bed.hosts[1:2])
    wait_for(lambda: "eachable" not in bed.do("host3", LIST_REACHABLE_NODES), 60, "the loss to be seen")
    assert site.fetch_pages() == ["lost", "admin-1"]

    worker, manager = get_address(site, 1), get_address(site, 3)
    # Host 1 has begun the swarm, so it knows no manager to call in the gossip.
    site.type("runbook.recover-lost-swarm", "--from", manager, "-H", f"{worker},{manager}", "--yes").ok()
    assert site.fetch_pages() == ["web-1", "admin-1"]
    assert site.on(1, "docker inspect -f {{.State.StartedAt}}{{.Id}} site-proxy-1").strip() == proxy


def test_add_host_asks_before_it_moves_nginx_to_a_replaced_network_where_it_reaches_its_service(site):
    """The network is routed, because a swarm refuses to replace one that has containers."""
    away, *others = (get_address(site, number) for number in (1, 2, 3))
    site.start("routed")
    site.on(1, "systemctl stop ssh.socket || :; systemctl stop ssh")
    faults.cut_off_peers(site.bed.hosts[0], *others)
    site.write({"compose.yaml": SITE + "networks: {default: {ipam: {config: [{subnet: 172.28.0.0/20}]}}}\n"})
    site.fab("deploy-overlay", "--skip-unreachable", "--replace-network", "--yes").ok()
    faults.clear_faults(site.bed.hosts[0])
    site.on(1, "systemctl start ssh")

    command = ("add-host", away, "--replace-network")
    read_networks = (
        "docker inspect -f '{{range .NetworkSettings.Networks}}{{.NetworkID}}{{end}}' site-proxy-1"
    )
    before = site.on(1, read_networks)
    unconfirmed = site.type(*command, *site.hosts)
    assert (unconfirmed.status, site.on(1, read_networks)) == (2, before), unconfirmed
    assert "site-proxy-1" in unconfirmed.said, unconfirmed

    site.run(*command).ok()
    assert site.on(1, read_networks) != before
    assert site.fetch_pages() == ["web-1", "admin-1"]
