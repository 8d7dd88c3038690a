"""Each capability, on each kind of network and each backend.

A row breaks or changes all networks alike, and yields each capability with the networks that it served.
tests/unit/test_one_network_model.py finds code that serves the main network alone.
"""

from __future__ import annotations

import json
from contextlib import suppress

import pytest
import yaml
from tests.lab import drill
from tests.lab.bed import CONSUL_CURL
from tests.lab.marks import CURRENT
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.swarms import LAN, create_swarm_bed, run_idle_container

from overweave.backends.cluster_store.backend import PROOF_KEY_PREFIX
from overweave.core.errors import DeadlineExceeded
from overweave.lab.waiting import wait_for
from overweave.network.base_backend import PROOF_RECORDS

pytestmark = pytest.mark.lab

KINDS = {"main": "overweave", "project": "shop_default", "internal": "shop_back", "external": "proxy"}
NETWORKS = tuple(KINDS.values())
PROJECT = """\
name: shop
services:
  api: {image: api, networks: [default, back, proxy]}
networks:
  back: {internal: true}
  proxy: {external: true}
"""


def find_networks_in(text, template):
    return {name for name in NETWORKS if template.format(name) in " ".join(text.split())}


def read_proofs(report, main):
    return {proof["network"]: proof for proof in (main, *report.get("proofs", {}).values())}


def run_in_anchor(bed, network, command):
    pid = f"$(docker inspect -f '{{{{.State.Pid}}}}' overweave-anchor-{network}-host2)"
    return bed.do("host2", f"nsenter -n -t {pid} {command}")


def await_answers(bed, names, target):
    """Return the networks whose anchor on host2 gets an answer from ``target``, at once or after a while."""

    def find_answered():
        ping = f"docker exec overweave-anchor-{{0}}-host2 ping -c 1 -w 1 {target} || :"
        return {name for name in NETWORKS if "bytes from" in bed.do("host2", ping.format(name))}

    with suppress(DeadlineExceeded):
        wait_for(lambda: find_answered() >= set(names), 60, "answers")
    return find_answered()


def overlap_routes(bed):
    subnets = {name: f"172.29.{number}.0/24" for number, name in enumerate(NETWORKS)}
    project, wanted = yaml.safe_load(PROJECT), bed.wanted()
    for key in ("default", "back"):
        project["networks"].setdefault(key, {})["ipam"] = {"config": [{"subnet": subnets[f"shop_{key}"]}]}
    proxy = {"driver": "overlay", "subnets": [subnets["proxy"]]}
    overlapping = {"compose": [str(bed.write("overlapping.yaml", project))], "networks": {"proxy": proxy}}
    bed.write(bed.inventory.name, wanted | overlapping)
    bed.do("host2", "; ".join(f"ip route add {subnet} dev eth0" for subnet in subnets.values()))
    refusals = bed.deploy("--dry-run").said + bed.deploy("--dry-run", "--subnet", subnets["overweave"]).said
    bed.do("host2", "ip route flush root 172.29.0.0/16")
    bed.write(bed.inventory.name, wanted)
    yield "preflight", {name for name, subnet in subnets.items() if f"{subnet} overlaps" in refusals}


def damage_data_path(bed):
    bridge = "$(docker network inspect -f '{{index .Options \"com.docker.network.bridge.name\"}}' %s)"
    setting = f"cat /proc/sys/net/ipv6/conf/{bridge}/accept_ra"
    yield "no router advertisements", {name for name in NETWORKS if bed.do("host2", setting % name) == "0\n"}
    bed.do("host2", "cd /sys/class/net; for veth in veth*; do ip link set $veth nomaster; done")
    yield "bridge ports", await_answers(bed, NETWORKS, "overweave-anchor-{0}-host1")
    # This address answers only the hosts' subnet, as a machine outside would.
    outside = f"{LAN}.77"
    bed.do(
        "host1", f"ip address add {outside}/32 dev lo; iptables -I INPUT -d {outside} ! -s {LAN}.0/24 -j DROP"
    )
    bed.do("host2", "iptables -t nat -F POSTROUTING")
    yield "masquerade", await_answers(bed, {*NETWORKS} - {KINDS["internal"]}, outside)


def deploy_and_prove(bed):
    report = json.loads(bed.deploy("--json", "-").ok().out)
    proofs = read_proofs(report, report)
    yield "proof of a deployment", {name for name, proof in proofs.items() if proof["green"]}
    yield "egress of a deployment", {name for name, proof in proofs.items() if proof["egress"]}
    again = bed.deploy().ok()
    assert (NOTHING_TO_DO in again.out, "directed pairs" in again.out + again.err) == (True, False), again


def restart_engines(bed):
    def read_records():
        if bed.wanted()["backend"] == "consul":
            read = f"{CONSUL_CURL} 'http://127.0.0.1:8500/v1/kv/{PROOF_KEY_PREFIX}%s?raw'"
            return {f"{name}:{bed.do('host1', read % name)}" for name in NETWORKS}
        return set(bed.do("host1", f"cd {PROOF_RECORDS}; grep . *").split())

    former = read_records()
    bed.fab("runbook.rolling-engine-restart", "--yes").ok()
    yield "proof after a restart", {record.partition(":")[0] for record in read_records() - former}


def drop_packets(bed):
    probed, proven, monitored = set(), set(), set()

    def read_monitor():
        metrics = bed.do("host1", "curl -s 127.0.0.1:9789/metrics")
        monitored.update(find_networks_in(metrics, 'network="{}"'))
        return monitored

    bed.deploy("--monitor").ok()
    # A red proof of the main network ends the proofs.
    for broken in (NETWORKS[1:], NETWORKS[:1]):
        for name in broken:
            run_in_anchor(bed, name, "tc qdisc add dev eth0 root pfifo limit 0")
        report = json.loads(bed.fab("check", "--json").out)
        assert not report["healthy"]
        probed |= {probe["network"] for failure in report["failures"] for probe in failure["probes"]}
        proven |= {name for name, proof in read_proofs(report, report["proof"]).items() if not proof["green"]}
        with suppress(DeadlineExceeded):
            wait_for(lambda broken=broken: read_monitor() >= set(broken), 60, "the monitor's verdict")
        for name in broken:
            run_in_anchor(bed, name, "tc qdisc delete dev eth0 root")
    yield "probes of check", probed - {""}
    yield "proof of check", proven
    yield "monitor", monitored


def confuse_containers(bed):
    for name in NETWORKS:
        for host, project in (("host1", "one"), ("host2", "two")):
            options = f"--network {name} --network-alias db -l com.docker.compose.project={project}"
            options += " -l com.docker.compose.service=db"
            run_idle_container(bed, host, f"{name}-{project}", f"-l test {options}")
        run_idle_container(bed, "host2", f"{name}-side", f"-l test --network container:{name}-two")
    bed.do("host2", "docker restart $(docker ps -qf name=-two)")
    found = bed.fab("doctor").out
    yield "shared names", find_networks_in(found, "the name db has several owners for containers on {} ")
    yield "sidecars", find_networks_in(found, "ERROR host2: {}-side has no network")
    bed.fab("repair", "--yes").ok()
    ping = "docker exec {0}-side ping -c 1 -w 10 {0}-one || :"
    yield (
        "repair of sidecars",
        {name for name in NETWORKS if "bytes from" in bed.do("host2", ping.format(name))},
    )
    for host in bed.hosts:
        bed.do(host.name, "docker rm -f $(docker ps -aqf label=test)")


def prune_host(bed):
    bed.do("host2", "docker stop $(docker ps -qf name=anchor); docker system prune -f")
    # An engine lists all of a cluster store's networks, whether it uses them or not.
    if bed.wanted()["backend"] != "consul":
        wait_for(lambda: not find_networks_in(bed.do("host2", "docker network ls"), " {} "), 30, "no network")
        status = bed.fab("status")
        assert status.status == 1, status
        yield "status", find_networks_in(status.out, "host2: its engine has no network {}")
    preview = bed.fab("repair", "--dry-run").ok().out
    yield "doctor", find_networks_in(preview, "has no network {}") | find_networks_in(preview, "anchor on {}")
    bed.fab("repair", "--yes").ok()
    bed.fab("status").ok()
    yield "repair", find_networks_in(bed.do("host2", "docker ps --format '({{.Networks}})'"), "({})")


def change_address(bed):
    wanted = bed.wanted()
    address = wanted["hosts"]["host2"]["advertise"] = f"{LAN}.22"
    drill.add_address(bed, "host2", address)
    bed.write(bed.inventory.name, wanted)
    bed.do("host1", f"rm -f {PROOF_RECORDS}/*")
    bed.fab("replace-address", "host2", "--yes").ok()
    yield "proof after a new address", set(bed.do("host1", f"ls {PROOF_RECORDS}").split())


def lower_mtu(bed):
    bed.deploy("--mtu", "1400", "--replace-network").ok()
    yield (
        "MTU fix and replace",
        {name for name in NETWORKS if " mtu 1350 " in run_in_anchor(bed, name, "ip link show eth0")},
    )


def edit_file(bed):
    file = bed.folder / "compose.yaml"
    file.write_text(PROJECT.replace("back: {internal: true}", "back: {}\n  default: {name: front}"))
    ran = bed.fab("check")
    file.write_text(PROJECT)
    assert ran.out.endswith("NOT healthy: 2 errors\n"), ran
    yield "green check", find_networks_in(ran.out, "2 of 2 directed pairs green on {}")
    renamed = find_networks_in(ran.out, "no longer use network {}")
    yield "edited file", renamed | find_networks_in(ran.out, "network {} differs: internal yes, wanted no")


ROWS = (overlap_routes, deploy_and_prove, prune_host, edit_file, lower_mtu)
SLOW_ROWS = (confuse_containers, restart_engines, drop_packets)
RUNS = (
    pytest.param("routed", (*ROWS, *SLOW_ROWS, damage_data_path), id="routed"),
    pytest.param("swarm", (*ROWS, change_address), id="swarm"),
    pytest.param("swarm", (deploy_and_prove, *SLOW_ROWS), id="swarm-slow", marks=pytest.mark.long),
    pytest.param("consul", (*ROWS, *SLOW_ROWS), id="consul", marks=pytest.mark.long),
)
"""Docker alone maintains an overlay's data path, and only a swarm has a task for a new address."""
LISTED_OVERLAY = "an overlay gives hosts no route, and inventories with such a subnet must keep working"
EXCEPTIONS = {
    ("egress of a deployment", "internal"): "it has no way out",
    ("masquerade", "internal"): "it has no way out",
    ("edited file", "main"): "no Compose file has its settings",
    ("edited file", "external"): "no Compose file has its settings",
    ("preflight", "external", "swarm"): LISTED_OVERLAY,
    ("preflight", "external", "consul"): LISTED_OVERLAY,
}
"""Why a capability does not apply to a kind of network, on any backend or on one."""


@pytest.mark.parametrize(("backend", "rows"), RUNS)
def test_each_capability_serves_each_kind_of_network(backend, rows, tmp_path):
    with create_swarm_bed("20.10-consul" if backend == "consul" else CURRENT, tmp_path, hosts=2) as bed:
        (bed.folder / "compose.yaml").write_text(PROJECT)
        if backend == "consul":
            bed.write_inventory(image=next(i for i in bed.wanted()["images"]["archives"] if "consul" in i))
        networks = {"compose": ["compose.yaml"], "networks": {"proxy": {"driver": "overlay"}}}
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend} | networks)
        for row in rows:
            for capability, served in row(bed):
                assert served == {
                    name
                    for kind, name in KINDS.items()
                    if EXCEPTIONS.keys().isdisjoint({(capability, kind), (capability, kind, backend)})
                }, capability


@pytest.mark.long
def test_replace_address_waits_for_containers_that_could_not_start_without_the_swarm(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        (bed.folder / "compose.yaml").write_text(PROJECT)
        bed.deploy("--compose", str(bed.folder / "compose.yaml")).ok()
        run_idle_container(bed, "host2", "api", "--restart always --network shop_default")
        bed.do("host1", f"iptables -I INPUT -s {bed.hosts[1].address} -j REJECT")
        bed.do("host2", "systemctl restart docker; systemctl stop overweave-boot overweave-restart")
        assert bed.do("host2", "docker ps -q") == ""
        ((_, proven),) = change_address(bed)
        assert proven == {*NETWORKS} - {KINDS["external"]}
        bed.do("host2", "docker exec api ping -c 1 -w 10 overweave-anchor-shop_default-host1")
