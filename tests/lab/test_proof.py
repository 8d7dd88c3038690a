"""What a proof does beside its checks: where it stands, what it leaves out, what must not be reached."""

from __future__ import annotations

import pytest
from tests.lab.bed import CURL, GREEN, NET, changes, load, red
from tests.lab.marks import CURRENT, on_both, on_current

pytestmark = pytest.mark.lab


def proven(bed, *words, status=0):
    """A proof by validate-overlay that must end with ``status``: (what came of it, JSON)."""
    file = bed.folder / "proof.json"
    file.unlink(missing_ok=True)
    ran = bed.fab("validate-overlay", "--json", str(file), *words)
    assert ran.status == status, f"{ran.out}\n{ran.err}"
    return ran, load(file)


@on_both
def test_a_proof_changes_nothing_and_starts_nothing(deployed):
    before = deployed.state()
    ran, found = proven(deployed, "--repeat", "2")
    assert GREEN in ran.out
    assert "proof 2 of 2" in ran.err
    assert "a probe container" not in ran.err
    # A swarm's gossip is encrypted, and answers no ping.
    gossip = set() if deployed.hosts[0].engine == CURRENT else {"udp-7946"}
    for pair in found["pairs"]:
        assert pair["checks"]["icmp"]["milliseconds"] > 0
        assert pair["checks"]["icmp"]["loss"] == 0
        assert set(pair["underlay"]) == {"icmp", "mtu", "udp-4789", "tcp-7946"} | gossip
        assert all(its["ok"] for its in pair["underlay"].values())
    assert changes(before, deployed.state()) == []


@on_current
def test_a_proof_needs_two_hosts(deployed):
    ran = deployed.fab("validate-overlay", "-H", "host1", "--json", str(deployed.folder / "alone.json"))
    assert (ran.status, ran.said.splitlines()[0]) == (
        2,
        "overweave: a proof needs two hosts, and host1 is the only one here",
    )
    assert load(deployed.folder / "alone.json")["green"] is False


@on_current
def test_checks_are_chosen_by_name(deployed):
    ran, found = proven(deployed, "--check", "dns|icmp", "--exclude", "underlay")
    assert "6 of 6 directed pairs green on overweave" in ran.out
    assert {frozenset(pair["checks"]) for pair in found["pairs"]} == {frozenset({"dns", "icmp"})}
    assert [pair["underlay"] for pair in found["pairs"]] == [{}] * 6


@on_both
def test_busybox_checks_the_pairs_of_a_host_without_python(deployed):
    deployed.do("host2", "mkdir /away && mv /usr/bin/python3* /away")
    deployed.undo.append(lambda: deployed.do("host2", "mv /away/* /usr/bin && rmdir /away"))
    ran, found = proven(deployed)
    assert "no Python on host2: checking these pairs with busybox" in ran.err
    assert found["between"] == "containers that stand on the network"
    for pair in found["pairs"]:
        more = () if "host2" in (pair["from"], pair["to"]) else ("udp", "connect")
        assert set(pair["checks"]) == {"dns", "icmp", "tcp", "mtu", "vxlan", *more}
    assert deployed.probes() == []
    deployed.drop("host1", "udp", 4789, "host2")
    _, found = proven(deployed, status=1)
    assert set(red(found)) == {("host1", "host2"), ("host2", "host1")}
    # An engine may make a row only for the first packet that comes through: then its lack is all that shows.
    assert {its["rule"] for its in found["diagnosis"]} <= {"vxlan-lost", "row-missing"}
    blamed = {tuple(pair) for its in found["diagnosis"] for pair in its["pairs"]}
    assert blamed == {("host1", "host2"), ("host2", "host1")}


@pytest.mark.long
def test_a_deployment_waits_for_what_engines_are_late_with(deployed):
    """As behind a restart, where an engine heard of the others' containers only when all checks were over."""
    inside = "nsenter --net=$(ls /var/run/docker/netns/1-*)"
    veth = f"$({inside} ip -o link show type veth | sed 's/^[0-9]*: \\([^@]*\\)@.*/\\1/')"
    deployed.do("host1", f"{CURL} -X DELETE http://127.0.0.1:8500/v1/kv/overweave/proven/overweave")
    deployed.do("host2", f"{inside} ip link set {veth} nomaster")
    deployed.undo.append(lambda: deployed.do("host2", f"{inside} ip link set {veth} master br0"))
    with deployed.start("deploy-overlay", "--yes", inventory=deployed.inventory) as process:
        for line in process.stderr:
            if "some hosts don't know yet where containers are; proving again" in line:
                deployed.mend()
        assert GREEN in process.stdout.read()
    assert process.returncode == 0
    assert deployed.undo == []


@on_current
def test_what_must_not_be_reached_is_tried(deployed):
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
    _, found = proven(deployed)
    tried = {(its["from"], its["to"], its["reached"]) for its in found["isolation"]}
    of_swarm = ("other-endpoint on other", "ingress-endpoint on ingress")
    targets = ("shy on other", *(of_swarm if deployed.hosts[0].engine == CURRENT else ()))
    assert tried == {(f"host{n}", target, "") for n in (1, 2, 3) for target in targets}
    # A way around: an address of that network on the host itself, which the container's gateway reaches.
    deployed.do("host2", f"ip address add {address}/32 dev lo")
    deployed.undo.append(lambda: deployed.do("host2", f"ip address del {address}/32 dev lo"))
    ran, found = proven(deployed, status=1)
    assert [its["from"] for its in found["isolation"] if its["reached"]] == ["host2"]
    assert "shy on other" in ran.out
    _, found = proven(deployed, "--network", "inside")
    assert {its["to"] for its in found["isolation"]} >= {f"the host host{n}" for n in (1, 2, 3)}
    assert not any(its["reached"] for its in found["isolation"] if its["to"].startswith("the host"))
    assert f"{NET}.11" in {its["vtep"] for its in found["evidence"].values()}
