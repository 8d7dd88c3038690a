"""`apply-networks` on lab hosts: two hosts share a macvlan network, and only managed networks are removed."""

from __future__ import annotations

import json

import pytest
from tests.lab.drill import read_boot_journal
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.outcome import load_json_report
from tests.lab.slot import NET

from overweave.deploy.declared.shim import derive_shim_device_name
from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
RUN_CONTAINER = "docker run -d --name {0} --stop-signal KILL --restart always busybox:1.30.1 sleep 9999"
NETWORKS_UNCHANGED = "nothing to do: all listed networks are as wanted\n"
IMAGE = "busybox:1.30.1"
MESH = {"mesh": {"driver": "overlay", "subnets": ["10.78.0.0/24"]}}


def make_declared_networks(**bridge_settings):
    """Return a bridge network and a macvlan network on the hosts' LAN, each with containers to connect."""
    app = {"host": "host1", "name": "app"}
    lan = {
        "driver": "macvlan",
        "parent": "eth0",
        "shim": True,
        "subnets": [{"subnet": f"{NET}.0/24", "range": f"{NET}.128/25", "slots": 4, "gateway": f"{NET}.1"}],
        "containers": [app | {"address": f"{NET}.130"}, {"host": "host2", "name": "app"}],
    }
    shop = {"driver": "bridge", "subnets": ["10.77.0.0/24"], "containers": [app | {"aliases": ["web"]}]}
    return {"lan": lan, "shop": shop | bridge_settings}


@pytest.fixture
def apart(clean):
    """Yield a clean bed with a user's container on each of two hosts."""
    for host in ("host1", "host2"):
        clean.do(host, RUN_CONTAINER.format("app"))
    yield clean
    for host in ("host1", "host2"):
        clean.do(host, "docker rm -f app theirs >/dev/null 2>&1 || true")


def run_apply_networks(bed, networks, *words):
    path = bed.write("networks.yml", bed.wanted() | {"networks": networks})
    return bed.fab("apply-networks", "-H", "host1,host2", *words, inventory=path)


def start_lan_containers(bed):
    """Start two more containers per host on lan; return the addresses of all on it, by host and name."""
    addresses = {}
    for host in ("host1", "host2"):
        for name in ("one", "two"):
            bed.do(host, f"docker run -d --name {name} --stop-signal KILL --network lan {IMAGE} sleep 9999")
        containers_json = bed.do(host, "docker network inspect lan -f '{{json .Containers}}'")
        for container in json.loads(containers_json).values():
            addresses[host, container["Name"]] = container["IPv4Address"].partition("/")[0]
    return addresses


def test_macvlan_network_connects_hosts_survives_reboot_and_is_destroyed(apart):
    """Made, proven to the other host and to its own address, found again after a power loss, taken away."""
    pids, before = apart.pids(), apart.state()
    report = apart.folder / "networks.json"
    ran = run_apply_networks(apart, make_declared_networks(), "--json", str(report)).ok()
    document = load_json_report(report)
    assert (document["green"], list(document["proofs"])) == (True, ["lan"])
    tries = {(t["from"], t["to"].split()[0]) for t in document["proofs"]["lan"]["outside"] if t["wanted"]}
    assert tries == {(a, b) for a in ("host1", "host2") for b in ("host1", "host2")}, "by its shim, its own"
    assert "2 of 2 directed pairs green on lan" in ran.out
    assert apart.pids() == pids
    networks = json.loads(apart.do("host1", "docker inspect app -f '{{json .NetworkSettings.Networks}}'"))
    assert networks["lan"]["IPAddress"] == f"{NET}.130"
    assert "web" in networks["shop"]["Aliases"]
    other = apart.do("host2", "docker inspect app -f '{{.NetworkSettings.Networks.lan.IPAddress}}'").strip()
    assert 160 <= int(other.rpartition(".")[2]) < 192, "its own part of the range"
    assert "0% packet loss" in apart.do("host1", f"docker exec app ping -c 1 -W 2 {other}")
    assert "0% packet loss" in apart.do("host1", f"ping -c 1 -W 2 {NET}.130"), "the host's own container"
    addresses = start_lan_containers(apart)
    assert len(set(addresses.values())) == len(addresses) == 6, "no address is given out twice"
    ping = f"for a in {' '.join(addresses.values())}; do ping -c 1 -W 2 $a > /dev/null || echo $a; done"
    unreachable = {place: apart.do(place[0], f"docker exec {place[1]} sh -c '{ping}'") for place in addresses}
    assert unreachable == dict.fromkeys(addresses, ""), "all pairs, and each itself"
    for host in ("host1", "host2"):
        apart.do(host, "docker rm -f one two > /dev/null")
    state = apart.state()
    assert run_apply_networks(apart, make_declared_networks()).out == NETWORKS_UNCHANGED
    assert diff_full_state(state, apart.state()) == []

    host1 = apart.lab.host("host1")
    faults.power_off(host1)
    faults.power_on(host1)
    assert run_apply_networks(apart, make_declared_networks()).out == NETWORKS_UNCHANGED, (
        "all of it is there after a boot"
    )
    assert "0% packet loss" in apart.do("host1", f"ping -c 1 -W 2 {NET}.130")

    apart.do("host1", f"ip link delete {derive_shim_device_name('lan')}")
    run_apply_networks(apart, make_declared_networks()).ok()
    assert " 0% packet loss" in apart.do("host1", f"ping -c 1 -W 2 {NET}.130")

    apart.do("host1", "docker network create theirs > /dev/null")
    apart.do("host1", "docker run -d --name theirs --network shop busybox:1.30.1 sleep 9999 > /dev/null")
    refused = apart.fab("destroy-overlay", "--yes")
    assert "on it are theirs on host1, which apply-networks did not connect" in refused.said
    apart.do("host1", "docker rm -f theirs > /dev/null")
    apart.fab("destroy-overlay", "--yes").ok()
    apart.do("host1", "docker network rm theirs > /dev/null")
    assert diff_persistent_state(before, apart.state()) == []


def test_extra_consul_overlay_is_healthy_when_created_but_needs_repair_after_removal(deployed):
    """The last container that leaves an overlay costs Docker 20.10 a thread, even if it is a probe."""
    bed = deployed
    with_mesh, without_mesh = (bed.write(f"{len(n)}.yml", bed.wanted() | {"networks": n}) for n in (MESH, {}))
    before = bed.state()
    assert "6 of 6 directed pairs green on mesh" in bed.fab("apply-networks", inventory=with_mesh).ok().out
    bed.do("host2", f"docker run --rm --network mesh --ip 10.78.0.2 {IMAGE} true")
    bed.fab("doctor").ok()
    assert bed.fab("apply-networks", inventory=with_mesh).ok().out == NETWORKS_UNCHANGED

    partial_removal = bed.fab("apply-networks", "--yes", "-H", "host1,host2", inventory=without_mesh)
    assert (
        partial_removal.status,
        "not named have overweave-anchor-mesh-host3 on it" in partial_removal.said,
    ) == (4, True)
    removed = bed.fab("apply-networks", "--yes", inventory=without_mesh).ok()
    assert "the engines of host1, host2, host3 leave an overlay" in removed.out
    assert "next: `overweave repair`" in removed.err
    bed.fab("repair", "--yes").ok()
    assert [state.as_made for state in bed.state().values()] == [state.as_made for state in before.values()]


@pytest.mark.long
def test_extra_overlay_has_an_anchor_on_each_member_host(clean):
    bed = clean
    path = bed.write("mesh.yml", bed.wanted() | {"networks": MESH})
    anchors = "docker ps -a --filter name=anchor-mesh --format '{{.State}}'"
    before = bed.state()
    bed.deploy().ok()
    bed.fab("apply-networks", inventory=path).ok()

    faults.power_off(bed.lab.host("host2"))
    faults.power_on(bed.lab.host("host2"))
    wait_for(lambda: "all there" in read_boot_journal(bed, "host2"), 120, "the end of the boot")
    assert bed.do("host2", anchors) == "running\n"
    bed.fab("remove-host", "host3", "--yes", inventory=path).ok()
    assert bed.do("host3", anchors) == ""
    bed.fab("add-host", "host3", "--yes", inventory=path).ok()
    bed.fab("apply-networks", inventory=path).ok()
    assert bed.do("host3", anchors) == "running\n"
    bed.fab("destroy-overlay", "--yes", inventory=path).ok()
    assert diff_persistent_state(before, bed.state()) == []


@pytest.mark.long
def test_further_networks_are_anchored_and_proven_after_a_migration_and_its_rollback(clean):
    bed = clean
    path = bed.write("mesh.yml", bed.wanted() | {"networks": MESH})
    project = str(bed.write("compose.yaml", {"name": "shop", "services": {"web": {"image": "web"}}}))
    bed.deploy("--compose", project).ok()
    bed.fab("apply-networks", inventory=path).ok()
    for words in (("--to", "swarm"), ("--to", "consul"), ("--to", "swarm"), ("--finish",)):
        assert "proof of network shop_default" in bed.fab("migrate", *words, "--yes", inventory=path).ok().err
    bed.fab("status").ok()
    assert "nothing to do" in bed.deploy("--compose", project, "--dry-run").ok().out
    assert "pairs green on mesh" in bed.fab("apply-networks", "--yes", inventory=path).ok().out


@pytest.mark.long
def test_validating_empty_overlay_warns_of_stuck_threads_on_old_engines(deployed):
    deployed.do("host1", "docker network create -d overlay theirs")
    deployed.undo.append(lambda: deployed.do("host1", "docker network rm theirs"))
    ran = deployed.fab("validate-overlay", "--network", "theirs").ok()
    assert "when the probes end, the engines of host1, host2, host3 leave an overlay" in ran.err
    assert "threads of the engine are stuck" in deployed.fab("doctor").out
    deployed.fab("repair", "--yes").ok()


@pytest.mark.long
def test_macvlan_connectivity_proof_reports_switch_that_drops_container_macs(apart):
    """As hypervisors do it: the bridge passes host2 what is for its own MAC, and nothing else."""
    network = {"lan": make_declared_networks()["lan"] | {"containers": []}}
    mac = apart.do("host2", "cat /sys/class/net/eth0/address").strip()
    port = f"ow-{apart.lab.name}-2"
    on = ("bridge", "link", "set", "dev", port, "learning", "on", "flood", "on")
    apart.undo.append(lambda: apart.machine(*on))
    apart.machine("bridge", "link", "set", "dev", port, "learning", "off", "flood", "off")
    apart.machine("ip", "link", "set", "dev", port, "type", "bridge_slave", "fdb_flush")
    apart.machine("bridge", "fdb", "replace", mac, "dev", port, "master", "static")
    ran = run_apply_networks(apart, network)
    assert ran.status == 1
    assert "frames of other MACs than the hosts' own may be dropped" in ran.out.replace("\n", " ")
    apart.mend()
    path = apart.folder / "networks.yml"
    proof = apart.fab("validate-overlay", "--network", "lan", "-H", "host1,host2", inventory=path).ok()
    assert "all 4 probes" in proof.out
    assert run_apply_networks(apart, {}, "--yes").status == 0


@pytest.mark.long
def test_changed_network_settings_need_replace_flag_and_failed_apply_rolls_back(apart):
    run_apply_networks(apart, {"shop": make_declared_networks()["shop"]}).ok()
    changed = {"shop": make_declared_networks(mtu=1400)["shop"]}
    shown = run_apply_networks(apart, changed, "--dry-run")
    assert (shown.status, "MTU: is 1500, wanted 1400" in shown.out) == (4, True)
    refused = run_apply_networks(apart, changed)
    assert (refused.status, "network shop differs: MTU 1500, wanted 1400" in refused.said) == (4, True)
    run_apply_networks(apart, changed, "--replace", "--yes").ok()
    assert "mtu 1400" in apart.do("host1", "docker exec app ip link")

    state = apart.state()
    taken = {"host": "host2", "name": "app", "address": "10.78.0.9"}
    late = {"driver": "bridge", "subnets": ["10.78.0.0/24"], "containers": [taken]}
    apart.do("host2", "docker network create --subnet 10.79.0.0/24 -o com.docker.network.bridge.name=ow-x x")
    broken = late | {"options": {"com.docker.network.bridge.name": "ow-x"}, "hosts": ["host1", "host2"]}
    failed = run_apply_networks(apart, changed | {"late": broken})
    assert failed.status not in (0, 4), failed
    assert "rolled back" in failed.said
    apart.do("host2", "docker network rm x > /dev/null")
    assert diff_persistent_state(state, apart.state()) == [], "host1's part of it is gone, too"
    vlan = {"driver": "ipvlan", "parent": "eth0", "vlan": 50, "subnets": ["10.80.0.0/24"]}
    kernel = run_apply_networks(apart, {"vlan": vlan}, "--yes")
    assert kernel.status == 4
    assert "its kernel can't create vlan interfaces: Error: Unknown device type." in kernel.said
    assert run_apply_networks(apart, {}, "--yes").status == 0
    assert "shop" not in apart.do("host1", "docker network ls")
