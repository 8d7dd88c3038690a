"""A proof's probe endpoints, its selection of checks, and its isolation tests."""

from __future__ import annotations

import pytest
from tests.lab.bed import CONSUL_CURL
from tests.lab.host_state import diff_full_state
from tests.lab.marks import CURRENT, on_both, on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, find_red_pairs, load_json_report
from tests.lab.overlays import enter_overlay
from tests.lab.slot import NET

pytestmark = pytest.mark.lab


def run_validation(bed, *words, status=0):
    """Run validate-overlay, assert its exit ``status``, and return its result and JSON report."""
    file = bed.folder / "proof.json"
    file.unlink(missing_ok=True)
    ran = bed.fab("validate-overlay", "--json", str(file), *words)
    assert ran.status == status, f"{ran.out}\n{ran.err}"
    return ran, load_json_report(file)


@on_both
def test_connectivity_proof_changes_nothing_and_starts_no_containers(deployed):
    before = deployed.state()
    ran, report = run_validation(deployed, "--repeat", "2")
    assert ALL_PAIRS_GREEN in ran.out
    assert "proof 2 of 2" in ran.err
    assert "a probe container" not in ran.err
    for pair in report["pairs"]:
        assert pair["checks"]["icmp"]["milliseconds"] > 0
        assert pair["checks"]["icmp"]["loss"] == 0
        assert set(pair["underlay"]) == {"icmp", "mtu", "udp-4789", "tcp-7946", "udp-7946"}
        assert all(check["ok"] for check in pair["underlay"].values())
    assert diff_full_state(before, deployed.state()) == []


@on_current
def test_connectivity_proof_is_refused_with_only_one_host(deployed):
    ran = deployed.fab("validate-overlay", "-H", "host1", "--json", str(deployed.folder / "alone.json"))
    assert (ran.status, ran.said.splitlines()[0]) == (
        2,
        "overweave: a proof needs two hosts, and host1 is the only one here",
    )
    assert load_json_report(deployed.folder / "alone.json")["green"] is False


@on_current
def test_check_and_exclude_options_select_checks_by_name(deployed):
    ran, found = run_validation(deployed, "--check", "dns|icmp", "--exclude", "underlay")
    assert "6 of 6 directed pairs green on overweave" in ran.out
    assert {frozenset(pair["checks"]) for pair in found["pairs"]} == {frozenset({"dns", "icmp"})}
    assert [pair["underlay"] for pair in found["pairs"]] == [{}] * 6


@on_both
def test_connectivity_proof_falls_back_to_busybox_on_host_without_python(deployed):
    deployed.do("host2", "mkdir /away && mv /usr/bin/python3* /away")
    deployed.undo.append(lambda: deployed.do("host2", "mv /away/* /usr/bin && rmdir /away"))
    ran, report = run_validation(deployed)
    assert "no Python on host2: checking these pairs with busybox" in ran.err
    assert report["between"] == "containers that stand on the network"
    for pair in report["pairs"]:
        more = () if "host2" in (pair["from"], pair["to"]) else ("udp", "connect")
        assert set(pair["checks"]) == {"dns", "icmp", "tcp", "mtu", "vxlan", *more}
    assert deployed.probes() == []
    deployed.drop("host1", "udp", 4789, "host2")
    _, report = run_validation(deployed, status=1)
    assert set(find_red_pairs(report)) == {("host1", "host2"), ("host2", "host1")}
    # An engine may make a row only for the first packet that comes through: then its lack is all that shows.
    assert {cause["rule"] for cause in report["diagnosis"]} <= {"vxlan-lost", "row-missing"}
    blamed = {tuple(pair) for cause in report["diagnosis"] for pair in cause["pairs"]}
    assert blamed == {("host1", "host2"), ("host2", "host1")}


@pytest.mark.long
def test_deploy_retries_connectivity_proof_until_hosts_learn_container_locations(deployed):
    """This imitates a restart after which an engine learns of other containers only when all checks are
    over."""
    inside = enter_overlay()
    veth = f"$({inside} ip -o link show type veth | sed 's/^[0-9]*: \\([^@]*\\)@.*/\\1/')"
    deployed.do("host1", f"{CONSUL_CURL} -X DELETE http://127.0.0.1:8500/v1/kv/overweave/proven/overweave")
    deployed.do("host2", f"{inside} ip link set {veth} nomaster")
    deployed.undo.append(lambda: deployed.do("host2", f"{inside} ip link set {veth} master br0"))
    with deployed.start("deploy-overlay", "--yes", inventory=deployed.inventory) as process:
        for line in process.stderr:
            if "some hosts don't know yet where containers are; proving again" in line:
                deployed.mend()
        assert ALL_PAIRS_GREEN in process.stdout.read()
    assert process.returncode == 0
    assert deployed.undo == []


@on_current
def test_connectivity_proof_checks_isolation_of_other_overlays_and_internal_networks(deployed):
    """A container of another overlay; and, from an internal network, the hosts themselves."""
    if deployed.hosts[0].engine != CURRENT:
        # The last container that leaves a network leaves a thread of the engine behind.
        deployed.undo.append(deployed.make_clean)
    deployed.do(
        "host1",
        "docker network create -d overlay --attachable --subnet 10.217.0.0/24 other\n"
        "docker network create -d overlay --attachable --subnet 10.218.0.0/24 --internal inside\n"
        f"docker run -d --name shy --network other --stop-signal KILL {deployed.image} sleep 10000",
    )
    deployed.undo.append(lambda: deployed.do("host1", "docker rm -f shy; docker network rm other inside"))
    address = deployed.do(
        "host1", "docker inspect -f '{{.NetworkSettings.Networks.other.IPAddress}}' shy"
    ).strip()
    _, report = run_validation(deployed)
    tried = {(entry["from"], entry["to"], entry["reached"]) for entry in report["isolation"]}
    of_swarm = ("other-endpoint on other", "ingress-endpoint on ingress")
    targets = ("shy on other", *(of_swarm if deployed.hosts[0].engine == CURRENT else ()))
    assert tried == {(f"host{n}", target, "") for n in (1, 2, 3) for target in targets}
    # A way around: an address of that network on the host itself, which the container's gateway reaches.
    deployed.do("host2", f"ip address add {address}/32 dev lo")
    deployed.undo.append(lambda: deployed.do("host2", f"ip address del {address}/32 dev lo"))
    ran, report = run_validation(deployed, status=1)
    assert [entry["from"] for entry in report["isolation"] if entry["reached"]] == ["host2"]
    assert "shy on other" in ran.out
    _, report = run_validation(deployed, "--network", "inside")
    assert {entry["to"] for entry in report["isolation"]} >= {f"the host host{n}" for n in (1, 2, 3)}
    assert not any(entry["reached"] for entry in report["isolation"] if entry["to"].startswith("the host"))
    assert f"{NET}.11" in {entry["vtep"] for entry in report["evidence"].values()}
