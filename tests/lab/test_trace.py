"""`overweave trace` on real hosts shows every hop of a healthy path, and locates each fault at its hop."""

from __future__ import annotations

import json
import re

import pytest
from tests.lab.marks import CURRENT, on_both, on_current
from tests.lab.overlays import list_overlay_namespaces, read_network_id
from tests.lab.slot import NET
from tests.lab.swarm_drill import HEALED_SECONDS, NODES

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

FORWARD_HOPS = [
    ("host1", "container", "web"),
    ("host1", "interface", "eth0"),
    ("host1", "veth", "veth"),
    ("host1", "bridge", "br0"),
    ("host1", "vxlan", "vxlan0"),
    ("host1", "neighbour row", "10.211."),
    ("host1", "forwarding row", "02:42:"),
    ("host1", "underlay", "eth0"),
    ("host2", "underlay", "eth0"),
    ("host2", "vxlan", "vxlan0"),
    ("host2", "bridge", "br0"),
    ("host2", "veth", "veth"),
    ("host2", "interface", "eth0"),
    ("host2", "container", "db"),
]
CAPTURED_HOP_KINDS = ("interface", "veth", "vxlan", "underlay")


def start_container(bed, host, name, network):
    image = bed.wanted()["images"]["probe"]
    bed.do(host, f"docker run -d --name {name} --network {network} {image} sleep 100000")
    bed.undo.append(lambda: bed.do(host, f"docker rm -f {name}"))


def run_trace(bed, *args, status):
    """Run `overweave trace`, assert its exit status, and return its JSON report."""
    result = bed.fab("trace", *args, "--json", "-")
    assert result.status == status, result.out + result.err
    assert result.said == "", result
    report = json.loads(result.out)
    assert (report["version"], report["kind"], report["ok"]) == (1, "trace", status == 0)
    return report


def list_hops(path):
    return [(hop["host"], hop["kind"], hop["name"]) for hop in path["hops"]]


def matches_hops(found, wanted):
    return len(found) == len(wanted) and all(
        f[:2] == w[:2] and f[2].startswith(w[2]) for f, w in zip(found, wanted, strict=True)
    )


def do_all_managers_see_a_leader(bed):
    return all("Leader" in bed.do(host.name, f"timeout 5 {NODES} || :") for host in bed.hosts)


@pytest.fixture
def shop(deployed):
    """web on host1 and db on host2, on the overlay."""
    start_container(deployed, "host1", "web", "overweave")
    start_container(deployed, "host2", "db", "overweave")
    # Tests before may have had containers with these addresses on other hosts (moby#52661).
    deployed.fab("repair", "--yes").ok()
    return deployed


@on_both
def test_trace_shows_and_captures_every_hop_between_two_hosts(shop):
    before = shop.state()
    svg = shop.folder / "way.svg"
    found = run_trace(shop, "web", "host2:db", "--capture", "--svg", str(svg), status=0)
    assert shop.state() == before
    assert found["verdict"] == "the packet arrives in both directions"
    assert (found["network"], found["driver"], found["broken"]) == ("overweave", "overlay", None)
    forward, back = found["there"], found["back"]
    assert matches_hops(list_hops(forward), FORWARD_HOPS), list_hops(forward)
    back_hops = [(h, k, n) for h, k, n in list_hops(back) if k not in ("neighbour row", "forwarding row")]
    assert back_hops[::-1] == [
        h for h in list_hops(forward) if h[1] not in ("neighbour row", "forwarding row")
    ]
    assert {h[0] for h in list_hops(back) if h[1] == "forwarding row"} == {"host2"}
    for path in (forward, back):
        assert path["echo"]["small"]["answered"] == 3
        assert (path["echo"]["size"], path["echo"]["full"]["answered"]) == (1450, 1)
    hops_by_key = {(hop["host"], hop["kind"]): hop for hop in forward["hops"]}
    vni = next(
        detail for detail in hops_by_key["host1", "vxlan"]["shows"] if re.fullmatch(r"VNI \d+", detail)
    )
    ids = {vni, "UDP 4789", "MTU 1450", "in br0"}
    assert all(ids == set(hops_by_key[host, "vxlan"]["shows"]) for host in ("host1", "host2"))
    assert hops_by_key["host1", "forwarding row"]["shows"] == [f"-> {NET}.12 (host2)"]
    assert "UDP 4789 open" in hops_by_key["host2", "underlay"]["shows"]
    for hop in forward["hops"]:
        seen = hop["seen"]
        assert (seen is not None) == (hop["kind"] in CAPTURED_HOP_KINDS)
        if seen:
            # Three small packets and a large one, each at each hop, and their replies.
            assert (seen["requests"], seen["replies"], seen["ttl"], seen["length"]) == (4, 4, 64, 84)
            outer = f"{NET}.11 -> {NET}.12, {vni}" if hop["kind"] == "underlay" else ""
            assert seen["outer"] == outer
    for host in ("host1", "host2"):
        times = [h["seen"]["request_after"] for h in forward["hops"] if h["seen"] and h["host"] == host]
        assert times == sorted(times)
        assert times[0] == 0
    assert svg.read_text().startswith("<svg ")
    wait_for(
        lambda: all("python" not in shop.do(host, "ps -eo comm") for host in ("host1", "host2")),
        20,
        "the end of what it started on the hosts",
    )
    picture = shop.fab("trace", "web", "db").ok().out
    assert max(map(len, picture.partition("\nback ")[0].splitlines())) == 80
    assert "│ ✓ FDB entry 02:42:" in picture
    assert picture.endswith("verdict  the packet arrives in both directions\n")
    assert shop.fab("trace", "web", "db", "--svg", "-").ok().out.startswith("<svg ")
    bad_path = shop.fab("trace", "web", "db", "--svg", "/nowhere/way.svg")
    assert (bad_path.status, bad_path.err) == (
        2,
        "overweave: --svg /nowhere/way.svg: No such file or directory\n"
        "  -> name a file that can be written\n",
    )
    unknown_container = shop.fab("trace", "web", "dbx")
    assert (unknown_container.status, unknown_container.said) == (
        2,
        "overweave: there is no container 'dbx'\n  -> did you mean host2:db?",
    )


@pytest.mark.long
@on_current
def test_trace_resolves_alias_and_probes_port(shop):
    image = shop.wanted()["images"]["probe"]
    shop.undo.append(lambda: shop.do("host3", "docker rm -f shop-api-1"))
    options = "--name shop-api-1 --network overweave --network-alias api"
    shop.do("host3", f"docker run -d {options} {image} httpd -f -p 8080")
    shop.fab("repair", "--yes").ok()
    found = run_trace(shop, "web", "api", "--port", "8080", status=0)
    assert list_hops(found["there"])[-1] == ("host3", "container", "shop-api-1")
    ran = shop.fab("trace", "web", "api", "--port", "5432")
    assert ran.status == 1
    assert "8080" in ran.out, "it names the port at which something listens"


@on_both
def test_trace_locates_each_fault_and_prints_working_fix(shop):
    mac = {n: inspect_endpoint(shop, h, n)["MacAddress"] for h, n in (("host1", "web"), ("host2", "db"))}
    address = inspect_endpoint(shop, "host2", "db")["IPAddress"]
    spaces = {h: f"nsenter --net={find_overlay_namespace(shop, h)}" for h in ("host1", "host2")}
    sandbox = f"nsenter --net=/proc/{read_container_pid(shop, 'host1', 'web')}/ns/net"
    port = run_trace(shop, "web", "db", status=0)["there"]["hops"][2]["name"]

    def inject_and_trace(host, script, hop, problem_text, *words):
        """Run the script, and assert that the trace marks this hop as the first faulty one, with this
        problem."""
        shop.do(host, script)
        found = run_trace(shop, "web", "db", *words, status=1)
        marked = found["broken"]
        assert (marked["host"], marked["kind"]) == hop, found["verdict"]
        assert [problem["seen"] for problem in marked["problems"]] == [problem_text]
        return found

    def apply_fix(found):
        """Run the printed fix on its host. If it does not help, the next injected fault won't be the
        first."""
        command, host = re.match(r"`([^`]+)` on (host\d)", found["broken"]["problems"][0]["fix"]).groups()
        shop.do(host, command)

    wrong = f"{spaces['host1']} bridge fdb replace {mac['db']} dev vxlan0 dst {NET}.13 self permanent"
    seen = f"the entry points to {NET}.13 (host3), but db is on host2 ({NET}.12)"
    apply_fix(inject_and_trace("host1", wrong, ("host1", "forwarding row"), seen))

    # web still has the MAC from before, so packets go until it asks anew; then its engine looks the row up.
    gone = f"{spaces['host1']} ip neigh del {address} dev vxlan0"
    seen = f"there is no entry for {address}: host1 does not know its MAC"
    # Or it would depend on the time since web's first packet whether its kernel asks anew during the trace.
    shop.do("host1", f"{sandbox} ip neigh replace {address} dev eth0 lladdr {mac['db']} nud permanent")
    found = inject_and_trace("host1", gone, ("host1", "neighbour row"), seen)
    shop.do("host1", f"{sandbox} ip neigh del {address} dev eth0")
    assert found["arrives"]
    assert found["verdict"] == "the packet arrives, but a hop on its path is misconfigured"
    apply_fix(found)
    # A current engine looks nothing up.
    if shop.hosts[0].engine != CURRENT:
        shop.do("host1", f"{gone}; {sandbox} ip neigh flush dev eth0")
        assert run_trace(shop, "web", "db", status=0)["notes"] == [
            f"host1 had no neighbour entry {address} until a packet asked for it: its engine looked it up"
        ]

    out = f"{spaces['host1']} ip link set {port} nomaster"
    seen = f"{port} is plugged into nothing, not into br0"
    apply_fix(inject_and_trace("host1", out, ("host1", "veth"), seen))

    apply_fix(
        inject_and_trace("host1", f"{sandbox} ip link set eth0 down", ("host1", "interface"), "eth0 is down")
    )

    small = f"{spaces['host2']} ip link set vxlan0 mtu 1300"
    seen = "MTU 1300: eth0 sends up to 1450 bytes; large packets die here"
    found = inject_and_trace("host2", small, ("host2", "vxlan"), seen)
    assert found["verdict"].startswith("small packets arrive and large ones are lost")
    apply_fix(found)

    rule = f"-s {NET}.11 -p udp --dport 4789 -j DROP"
    printed = f"-A INPUT -s {NET}.11/32 -p udp -m udp --dport 4789 -j DROP"
    seen = f"`{printed}` (iptables) drops UDP 4789 from {NET}.11"
    shop.undo.append(lambda: shop.do("host2", f"iptables -D INPUT -p udp -s {NET}.11 --dport 4789 -j ACCEPT"))
    apply_fix(inject_and_trace("host2", f"iptables -I INPUT {rule}", ("host2", "underlay"), seen))
    shop.do("host2", f"iptables -D INPUT {rule}")
    shop.do("host2", f"iptables -D INPUT -p udp -s {NET}.11 --dport 4789 -j ACCEPT")
    shop.undo.pop()

    # A filter that nobody can judge: all reads right, and the capture shows where packets die.
    rule = "PREROUTING -p udp --dport 4789 -m length --length 0:9000 -j DROP"
    shop.do("host2", f"iptables -t raw -I {rule}")
    shop.undo.append(lambda: shop.do("host2", f"iptables -t raw -D {rule}"))
    blind = run_trace(shop, "web", "db", status=1)
    assert blind["broken"] is None
    assert blind["verdict"] == (
        "the packet does not arrive, and no hop shows a fault; --capture shows where it is lost"
    )
    seen = "the request was seen at eth0 (host2) but did not arrive here"
    found = inject_and_trace("host2", "true", ("host2", "vxlan"), seen, "--capture")
    assert found["broken"]["problems"][0]["fix"].startswith("let UDP 4789 in on host2: ")
    seen_by = {h["kind"]: h["seen"]["requests"] for h in found["there"]["hops"][8:] if h["seen"]}
    assert seen_by.pop("underlay") > 0
    assert set(seen_by.values()) == {0}
    shop.undo.pop()()

    assert run_trace(shop, "web", "db", status=0)["arrives"]
    hole = f"ip route add blackhole {NET}.12/32"
    seen = f"a blackhole route drops what goes to {NET}.12"
    inject_and_trace("host1", hole, ("host1", "underlay"), seen)
    shop.do("host1", f"ip route del blackhole {NET}.12/32")
    if shop.hosts[0].engine == CURRENT:
        # The route has cut two managers apart, and `repair` can't read the swarm's records without a leader.
        wait_for(lambda: do_all_managers_see_a_leader(shop), HEALED_SECONDS, "a leader")

    down = f"{spaces['host2']} ip link set vxlan0 down"
    seen = "vxlan0 is down, and its neighbour entries went with it"
    found = inject_and_trace("host2", down, ("host2", "vxlan"), seen)
    shop.do("host2", f"{spaces['host2']} ip link set vxlan0 up")
    shop.do("host1", wrong)
    ran = shop.fab("runbook.cannot-talk", "web", "db", "--yes")
    assert ran.status == 0, ran
    first, last = (part.partition("\n")[0] for part in ran.out.split("\nverdict  ")[1:])
    assert (first == last, last) == (False, "the packet arrives in both directions")


@on_both
def test_trace_follows_local_bridge_and_explains_missing_common_network(shop):
    for name, network in (("one", "bridge"), ("two", "bridge"), ("other", "shop"), ("bare", "host")):
        if network == "shop":
            shop.do("host1", "docker network create shop")
            shop.undo.append(lambda: shop.do("host1", "docker network rm shop"))
        start_container(shop, "host1", name, network)
    found = run_trace(shop, "one", "two", "--capture", status=0)
    wire = ["interface eth0", "veth veth", "bridge docker0", "veth veth", "interface eth0"]
    labels = [f"{hop['kind']} {hop['name']}" for hop in found["there"]["hops"][1:-1]]
    assert all(t.startswith(w) for t, w in zip(labels, wire, strict=True)), labels
    assert all(h["seen"]["requests"] == 4 for h in found["there"]["hops"] if h["kind"] in CAPTURED_HOP_KINDS)
    assert run_trace(shop, "web", "two", status=1)["stopped"]["seen"] == (
        "web and two have no network in common: the engine keeps bridges apart from each other, with rules "
        "of its own in the firewall"
    )
    apart = run_trace(shop, "one", "other", status=1)["stopped"]
    assert apart["fix"] == "`docker network connect shop one` on host1"
    assert [container for container, _ in apart["networks"]] == ["one on host1", "other on host1"]
    bare = run_trace(shop, "bare", "one", status=1)["stopped"]
    assert bare["seen"].startswith(
        "bare uses the network of host1 itself (--network host): it has no sandbox"
    )


def inspect_endpoint(bed, host, name):
    inspected = json.loads(bed.do(host, f"docker inspect {name}"))
    return inspected[0]["NetworkSettings"]["Networks"]["overweave"]


def read_container_pid(bed, host, name):
    return json.loads(bed.do(host, f"docker inspect {name}"))[0]["State"]["Pid"]


def find_overlay_namespace(bed, host):
    """Return the path of the overlay's namespace. A swarm has a second one, for ingress."""
    return bed.do(host, list_overlay_namespaces(read_network_id("overweave"))).split()[-1]
