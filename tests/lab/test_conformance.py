"""What every backend has to do, on real hosts: each folder of backends/, and `minimal_backend`.

The hosts are unlike each other (`variety`), and ``-H`` names them by address or by FQDN.
"""

from __future__ import annotations

import re
from contextlib import contextmanager
from functools import partial

import pytest
from tests.lab import drill, variety
from tests.lab.bed import CHECKOUT, OVERWEAVE, open_bed
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.marks import CURRENT, mark_long
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.overlays import loop_over_overlays
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.core import registry
from overweave.core.model import AUTO, ETCD
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
OLD_ENGINES = {"consul": "20.10-consul", "etcd": "20.10-etcd"}
BACKENDS = sorted(registry.BUILT_IN_BACKENDS.keys() - {AUTO, ETCD})
TWO_HOSTS_GREEN = "2 of 2 directed pairs green"
METRICS_URL = "http://127.0.0.1:9789/metrics"
# Not wget, which crashes in the busybox of Debian 11.
FETCH = r"printf 'GET /hostname HTTP/1.0\r\n\r\n' | nc -w 2 {} 80 | grep -q ' 200 '"
FLUSH_FDB = """\
nsenter --net=$space bridge fdb show | awk '/ dst / { print $1, $3 }' |
  while read -r mac device; do nsenter --net=$space bridge fdb delete $mac dev $device self; done"""
FLUSH_FORWARDING_ENTRIES = f"""\
! systemctl stop overweave-routed 2> /dev/null || exec ip route flush proto 87
{loop_over_overlays(FLUSH_FDB)}
"""


def install_minimal_backend(folder):
    """Install a package with the minimal backend, and return the environment that finds it."""
    package = folder / "site/minimal-1.dist-info"
    package.mkdir(parents=True)
    (package / "METADATA").write_text("Name: minimal\nVersion: 1\n")
    (package / "entry_points.txt").write_text(
        "[overweave.backends]\nminimal = tests.lab.minimal_backend:BACKEND\n"
    )
    return {"PYTHONPATH": f"{package.parent}:{CHECKOUT}"}


@contextmanager
def create_varied_bed(backend, folder):
    """Yield three differently configured hosts with an engine that the backend can use."""
    lab = create_fresh_lab(
        f"c{SLOT}", hosts=3, subnet=f"10.94.{SLOT}.0/24", engines=[OLD_ENGINES.get(backend, CURRENT)]
    )
    with open_bed(lab, folder) as bed:
        variety.vary_hosts(bed)
        yield bed


def assert_nothing_is_left(bed, names):
    left = "docker ps -aq; docker network ls -q -f type=custom; find /etc /var/lib -name '*overweave*'"
    assert [bed.do(name, left) for name in names] == [""] * len(names)


@pytest.mark.parametrize("backend", [*BACKENDS, "minimal", *mark_long(ETCD)])
def test_overlay_lifecycle_succeeds_on_hosts_named_by_address(backend, tmp_path):
    with create_varied_bed(backend, tmp_path) as bed:
        fleet = variety.name_by_address(bed)
        if backend == "minimal":
            # The preloaded `fab` has its import path already.
            fleet.start_options.update(program=OVERWEAVE, environment=install_minimal_backend(tmp_path))
            # Its hosts look like those of a swarm, so an inventory has to name the backend.
            hosts = {address: {} for address in fleet.names}
            bed.write(bed.inventory.name, bed.wanted() | {"backend": backend, "hosts": hosts})
            fleet.start_options.update(inventory=bed.inventory)
        third = fleet.targets[2]
        assert TWO_HOSTS_GREEN in fleet.fab("deploy-overlay", "--yes", "--backend", backend, hosts=2).ok().out
        assert fleet.fab("deploy-overlay", "--yes", hosts=2).out == NOTHING_TO_DO

        assert ALL_PAIRS_GREEN in fleet.fab("add-host", third, "--yes").ok().out
        assert TWO_HOSTS_GREEN in fleet.fab("remove-host", third, "--yes").ok().out
        assert diff_persistent_state({"host3": bed.pristine["host3"]}, {"host3": bed.state()["host3"]}) == []
        assert ALL_PAIRS_GREEN in fleet.fab("add-host", third, "--yes", hosts=2).ok().out

        fleet.fab("status").ok()
        fleet.fab("doctor").ok()
        bed.do("host2", FLUSH_FORWARDING_ENTRIES)
        assert fleet.fab("doctor").status == 1
        fleet.fab("repair", "--yes").ok()
        wait_for(lambda: ALL_PAIRS_GREEN in fleet.fab("validate-overlay").out, 60, "a green proof")

        drill.power_off_hosts([bed.lab.host("host3")])
        assert TWO_HOSTS_GREEN in fleet.fab("remove-host", third, "--dead", "--yes").ok().out

        fleet.fab("destroy-overlay", "--yes", hosts=2).ok()
        assert_nothing_is_left(bed, ("host1", "host2"))


@pytest.mark.parametrize("backend", [*sorted({*BACKENDS} - OLD_ENGINES.keys()), *mark_long(*OLD_ENGINES)])
def test_containers_connect_and_pass_check_on_hosts_named_by_fqdn(backend, tmp_path):
    with create_varied_bed(backend, tmp_path) as bed:
        fleet = variety.name_by_fqdn(bed)
        assert (
            ALL_PAIRS_GREEN
            in fleet.fab("deploy-overlay", "--yes", "--backend", backend, "--monitor").ok().out
        )
        assert fleet.fab("deploy-overlay", "--yes").out == NOTHING_TO_DO

        # Two of them share a host on which new bridges keep their containers apart by default.
        containers = {"web": "host1", "app": "host2", "cache": "host2", "db": "host3"}
        variety.load_image(bed, bed.image, bed.image)
        for name, host in containers.items():
            bed.do(host, f"docker run -d --name {name} --network overweave {bed.image} httpd -f -h /etc")
        for name, host in containers.items():
            fetch = " && ".join(FETCH.format(other) for other in containers)
            wait_for(
                partial(succeeds_in_container, bed, host, name, fetch),
                30,
                f"requests from {name} to all others",
            )
            outside = bed.do(host, f"docker exec {name} nslookup -type=a {variety.OUTSIDE_NAME}.")
            assert variety.OUTSIDE_ADDRESS in outside

        fleet.fab("check").ok()
        fleet.fab("trace", f"{fleet.names[0]}:web", f"{fleet.names[2]}:db").ok()
        status = fleet.fab("status").ok().out
        assert all(name in status for name in fleet.names)
        for host in bed.hosts:
            wait_for(partial(is_monitor_healthy, host), 60, f"a healthy monitor on {host.name}")

        for name, host in containers.items():
            bed.do(host, f"docker rm -f {name}")
        if backend == "consul":
            fleet.fab("store-remove-server", fleet.names[2], "--yes").ok()
        # etcd can't do with two servers.
        if backend != ETCD:
            assert TWO_HOSTS_GREEN in fleet.fab("remove-host", fleet.targets[2], "--yes").ok().out
            assert ALL_PAIRS_GREEN in fleet.fab("add-host", fleet.targets[2], "--yes", hosts=2).ok().out
        fleet.fab("destroy-overlay", "--yes").ok()
        assert_nothing_is_left(bed, ("host1", "host2", "host3"))


def test_apply_networks_is_idempotent_with_engine_default_network_options(tmp_path):
    with create_varied_bed("swarm", tmp_path) as bed:
        networks = {
            "shop": {"driver": "overlay", "subnets": ["10.212.0.0/24"]},
            "local": {"driver": "bridge", "subnets": ["10.213.0.0/24"]},
        }
        bed.write(bed.inventory.name, bed.wanted() | {"networks": networks})
        bed.deploy().ok()
        bed.fab("apply-networks", "--yes").ok()
        state = bed.state()
        bed.fab("apply-networks", "--yes", "--replace").ok()
        assert diff_full_state(state, bed.state()) == []


def make_ipam(*subnets):
    return {"ipam": {"config": [{"subnet": subnet} for subnet in subnets]}}


BIND_TO_LOOPBACK = {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}
COMPOSE_FEATURES = {
    "several networks": ({}, {}, '"Internal": false'),
    "`internal`": ({"internal": True}, {}, '"Internal": true'),
    "`ipam` and `ipv4_address`": (make_ipam("10.77.1.0/24"), {"ipv4_address": "10.77.1.2"}, "10.77.1.2/24"),
    "`enable_ipv6`": ({"enable_ipv6": True}, {}, '"IPv6Address": "fd'),
    "several IPv4 subnets": (make_ipam("10.77.2.0/24", "10.77.3.0/24"), {}, ""),
    "bridge options in `driver_opts`": ({"driver_opts": BIND_TO_LOOPBACK}, {}, '_ipv4": "127.0.0.1"'),
    "another IPAM driver": ({"ipam": {"driver": "infoblox"}}, {}, ""),
}
"""For each row of the manual's table: a network, a service's settings on it, and what the engine shows."""


@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_compose_features_work_or_are_refused_as_documented(backend, tmp_path):
    page = (CHECKOUT / "docs/compose.md").read_text()
    rows = re.finditer(r"^\| (.*) \| (?P<routed>works|refused) \| (?P<swarm>works|refused) \|$", page, re.M)
    cells = {row[1]: row[backend] for row in rows}
    assert cells.keys() == COMPOSE_FEATURES.keys()
    with create_varied_bed(backend, tmp_path) as bed:
        fleet, before = variety.name_by_fqdn(bed), bed.state()

        def deploy_features(features):
            networks, endpoints = (
                {f"n{n}": COMPOSE_FEATURES[f][i] for n, f in enumerate(features)} for i in (0, 1)
            )
            service = {"image": bed.image, "command": "sleep 1d", "networks": endpoints}
            file = bed.write(
                "compose.yaml", {"name": "all", "services": {"app": service}, "networks": networks}
            )
            return fleet.fab("deploy-overlay", "--yes", "--backend", backend, "--compose", str(file))

        for feature in (feature for feature, cell in cells.items() if cell == "refused"):
            refused = deploy_features([feature])
            assert (refused.status in (2, 4), "n0" in refused.said) == (True, True), refused
        assert diff_full_state(before, bed.state()) == []
        working = [feature for feature, cell in cells.items() if cell == "works"]
        assert deploy_features(working).ok().out.count("6 of 6 directed pairs green on all_") == len(working)
        variety.load_image(bed, bed.image, bed.image)
        bed.do("host2", f"docker compose -f - up -d <<'END'\n{(tmp_path / 'compose.yaml').read_text()}END")
        for number, feature in enumerate(working):
            assert COMPOSE_FEATURES[feature][2] in bed.do("host2", f"docker network inspect all_n{number}")
        fleet.fab("check").ok()


def succeeds_in_container(bed, host, container, script):
    return bed.lab.host(host).run(("docker", "exec", container, "sh", "-c", script)).ok


def is_monitor_healthy(host):
    return bool(re.search(r"^overweave_healthy\S* 1$", host.run(("curl", "-s", METRICS_URL)).stdout, re.M))
