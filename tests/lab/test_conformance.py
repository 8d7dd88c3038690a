"""What every backend has to do, on real hosts: each folder of backends/, and `minimal_backend`.

The hosts are unlike each other (`variety`), and ``-H`` names them by address or by FQDN.
"""

from __future__ import annotations

import re
from contextlib import contextmanager
from functools import partial

import pytest
from tests.lab import drill, variety
from tests.lab.bed import CHECKOUT, GREEN, NOTHING_TO_DO, OVERWEAVE, SLOT, bed_of, changes, differences, fresh
from tests.lab.marks import CURRENT, long

from overweave.core import registry
from overweave.core.model import AUTO, ETCD
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
OLD_ENGINES = {"consul": "20.10-consul", "etcd": "20.10-etcd"}
BACKENDS = sorted(registry.built_in().keys() - {AUTO, ETCD})
OF_TWO = "2 of 2 directed pairs green"
METRICS = "http://127.0.0.1:9789/metrics"
# Not wget, which crashes in the busybox of Debian 11.
FETCH = r"printf 'GET /hostname HTTP/1.0\r\n\r\n' | nc -w 2 {} 80 | grep -q ' 200 '"
FLUSH = """\
! systemctl stop overweave-routed 2> /dev/null || exec ip route flush proto 87
for ns in /var/run/docker/netns/1-*; do
  nsenter --net=$ns bridge fdb show | awk '/ dst / { print $1, $3 }' |
    while read -r mac device; do nsenter --net=$ns bridge fdb delete $mac dev $device self; done
done
"""


def install_minimal(folder):
    """Returns the environment in which a package with the minimal backend is installed."""
    package = folder / "site/minimal-1.dist-info"
    package.mkdir(parents=True)
    (package / "METADATA").write_text("Name: minimal\nVersion: 1\n")
    (package / "entry_points.txt").write_text(
        "[overweave.backends]\nminimal = tests.lab.minimal_backend:BACKEND\n"
    )
    return {"PYTHONPATH": f"{package.parent}:{CHECKOUT}"}


@contextmanager
def varied_hosts(backend, folder):
    """Three unlike hosts with an engine that the backend can use."""
    lab = fresh(f"c{SLOT}", hosts=3, subnet=f"10.94.{SLOT}.0/24", engines=[OLD_ENGINES.get(backend, CURRENT)])
    with bed_of(lab, folder) as bed:
        variety.vary_hosts(bed)
        yield bed


def assert_nothing_is_left(bed, names):
    left = "docker ps -aq; docker network ls -q -f type=custom; find /etc /var/lib -name '*overweave*'"
    assert [bed.do(name, left) for name in names] == [""] * len(names)


@pytest.mark.parametrize("backend", [*BACKENDS, "minimal", *long(ETCD)])
def test_the_life_of_an_overlay_on_hosts_named_by_address(backend, tmp_path):
    with varied_hosts(backend, tmp_path) as bed:
        fleet = variety.name_by_address(bed)
        if backend == "minimal":
            # The preloaded `fab` has its import path already.
            fleet.start_options.update(program=OVERWEAVE, environment=install_minimal(tmp_path))
            # Its hosts look like those of a swarm, so an inventory has to name the backend.
            hosts = {address: {} for address in fleet.names}
            bed.write(bed.inventory.name, bed.wanted() | {"backend": backend, "hosts": hosts})
            fleet.start_options.update(inventory=bed.inventory)
        third = fleet.targets[2]
        assert OF_TWO in fleet.fab("deploy-overlay", "--yes", "--backend", backend, hosts=2).ok().out
        assert fleet.fab("deploy-overlay", "--yes", hosts=2).out == NOTHING_TO_DO

        assert GREEN in fleet.fab("add-host", third, "--yes").ok().out
        assert OF_TWO in fleet.fab("remove-host", third, "--yes").ok().out
        assert differences({"host3": bed.pristine["host3"]}, {"host3": bed.state()["host3"]}) == []
        assert GREEN in fleet.fab("add-host", third, "--yes", hosts=2).ok().out

        fleet.fab("status").ok()
        fleet.fab("doctor").ok()
        bed.do("host2", FLUSH)
        assert fleet.fab("doctor").status == 1
        fleet.fab("repair", "--yes").ok()
        wait_for(lambda: GREEN in fleet.fab("validate-overlay").out, 60, "a green proof")

        drill.off([bed.lab.host("host3")])
        assert OF_TWO in fleet.fab("remove-host", third, "--dead", "--yes").ok().out

        fleet.fab("destroy-overlay", "--yes", hosts=2).ok()
        assert_nothing_is_left(bed, ("host1", "host2"))


@pytest.mark.parametrize("backend", [*BACKENDS, *long(ETCD)])
def test_containers_work_and_are_measured_on_hosts_named_by_fqdn(backend, tmp_path):
    with varied_hosts(backend, tmp_path) as bed:
        fleet = variety.name_by_fqdn(bed)
        assert GREEN in fleet.fab("deploy-overlay", "--yes", "--backend", backend, "--monitor").ok().out
        assert fleet.fab("deploy-overlay", "--yes").out == NOTHING_TO_DO

        # Two of them share a host on which new bridges keep their containers apart by default.
        containers = {"web": "host1", "app": "host2", "cache": "host2", "db": "host3"}
        variety.load_image(bed, bed.image, bed.image)
        for name, host in containers.items():
            bed.do(host, f"docker run -d --name {name} --network overweave {bed.image} httpd -f -h /etc")
        for name, host in containers.items():
            fetch = " && ".join(FETCH.format(other) for other in containers)
            wait_for(partial(succeeds, bed, host, name, fetch), 30, f"requests from {name} to all others")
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
            assert OF_TWO in fleet.fab("remove-host", fleet.targets[2], "--yes").ok().out
            assert GREEN in fleet.fab("add-host", fleet.targets[2], "--yes", hosts=2).ok().out
        fleet.fab("destroy-overlay", "--yes").ok()
        assert_nothing_is_left(bed, ("host1", "host2", "host3"))


def test_listed_networks_are_as_wanted_on_engines_with_default_options(tmp_path):
    with varied_hosts("swarm", tmp_path) as bed:
        networks = {
            "shop": {"driver": "overlay", "subnets": ["10.212.0.0/24"]},
            "local": {"driver": "bridge", "subnets": ["10.213.0.0/24"]},
        }
        bed.write(bed.inventory.name, bed.wanted() | {"networks": networks})
        bed.deploy().ok()
        bed.fab("apply-networks", "--yes").ok()
        state = bed.state()
        bed.fab("apply-networks", "--yes", "--replace").ok()
        assert changes(state, bed.state()) == []


def succeeds(bed, host, container, script):
    return bed.lab.host(host).run(("docker", "exec", container, "sh", "-c", script)).ok


def is_monitor_healthy(host):
    return bool(re.search(r"^overweave_healthy\S* 1$", host.run(("curl", "-s", METRICS)).stdout, re.M))
