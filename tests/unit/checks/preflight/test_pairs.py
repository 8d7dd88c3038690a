"""Preflight's checks between hosts: each single problem gives exactly the matching finding."""

from __future__ import annotations

from dataclasses import replace
from itertools import permutations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE, make_iptables_tables

from overweave.backends.cluster_store.preflight import ports
from overweave.checks.preflight import checks as everything
from overweave.checks.preflight import firewall, needed_ports, path_quality, paths
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Severity
from overweave.core.model import SPEC_LABEL, Tunnel
from overweave.remote.agent import NO_PYTHON
from overweave.remote.facts.between.paths import HostEnd, MeasuredPath, PairFacts, Pings
from overweave.remote.facts.between.report import Port, TakenPort
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.system.kernel import Kernel
from overweave.remote.firewall.rules import Tool

GOSSIP_PORTS = (Port("tcp", 7946), Port("udp", 7946))
STORE_PORT = Port("tcp", 8501)
STORE_PEER_PORT = Port("tcp", 8300)
GOOD_UNDERLAY_PINGS = Pings(10, 10, 1500, 0.2)
GOOD_VXLAN_PINGS = Pings(10, 10, 1450, 0.3)
MODULES = {module.__name__ for module in (needed_ports, paths, path_quality)}
CHECKS = [ports.check_foreign_store, *(check for check in everything.CHECKS if check.__module__ in MODULES)]


class SimulatedPaths:
    """Measurements between hosts, all healthy until a test breaks one."""

    def __init__(self, count=3, mtu=1500):
        self.site = Site(inventory_of(count))
        hosts = self.site.fleet.names
        self.ends = {n: HostEnd(self.site.boxes[n].address) for n in hosts}
        self.mtu = mtu
        self.machines = {}
        self.paths = {
            (a, b): MeasuredPath(
                dict.fromkeys(
                    (*GOSSIP_PORTS, *((STORE_PORT, STORE_PEER_PORT) if b == "host1" else ())), "ok"
                ),
                GOOD_UNDERLAY_PINGS,
                GOOD_VXLAN_PINGS,
            )
            for a, b in permutations(hosts, 2)
        }

    def close(self, port, *directions, how="silent"):
        for d in directions:
            self.paths[d] = replace(self.paths[d], ports={**self.paths[d].ports, port: how})

    def change(self, direction, **more):
        self.paths[direction] = replace(self.paths[direction], **more)

    @property
    def facts(self):
        return replace(
            self.site.facts(), pairs=PairFacts(self.mtu, self.ends, self.paths), machines=self.machines
        )

    def found(self):
        return [f for check in CHECKS for f in check(self.facts)]

    def only(self):
        (finding,) = self.found()
        return finding


LOST_PINGS = Pings(30, 0, 0)


@pytest.fixture
def wire():
    return SimulatedPaths()


def summarize_finding(finding):
    return finding.severity, finding.check, finding.host, finding.peer


@pytest.mark.parametrize("count", [1, 2, 3, 25])
def test_healthy_paths_give_no_findings(count):
    assert SimulatedPaths(count).found() == []


def test_dead_wireguard_link_is_reported_even_if_pings_outside_tunnel_succeed(wire):
    wire.change(("host1", "host2"), ports=dict.fromkeys(GOSSIP_PORTS, "silent"), vxlan=LOST_PINGS)
    moved = replace(wire.facts.fleet, tunnel=Tunnel(keeping=frozenset(wire.ends)))
    (finding,) = paths.check_path_reachability(wire.facts.with_fleet(moved))
    assert (finding.check, finding.host, finding.peer) == ("pairs.path", "host1", "host2")
    assert "echo" not in finding.seen
    assert finding.fix.startswith("let UDP 51820 pass")


def test_host_to_host_checks_report_nothing_when_no_measurements_were_taken():
    site = Site()
    assert [f for check in CHECKS for f in check(site.facts())] == []


def test_vxlan_blocked_in_single_direction_is_error_naming_direction(wire):
    wire.change(("host2", "host1"), vxlan=LOST_PINGS)
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.vxlan", "host2", "host1")
    assert finding.seen == ("UDP 4789: VXLAN frames do not arrive; one way: from host1 to host2 it is fine")
    assert finding.matters == "names resolve and nothing answers (moby#33416, moby#29979, swarmkit#1434)"
    assert finding.fix == (
        "open UDP 4789 from 10.0.0.12 to 10.0.0.11: "
        "check what filters between the hosts, such as a security group"
    )


def test_host_to_host_connectivity_errors_name_the_custom_vxlan_port():
    wire = SimulatedPaths()
    wanted = inventory_of(3, backend="swarm", store={}, swarm={"port": 4790})
    wire.site = Site(wanted)
    wire.change(("host2", "host1"), vxlan=LOST_PINGS)
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.vxlan", "host2", "host1")
    assert finding.seen.startswith("UDP 4790: VXLAN frames do not arrive")
    assert "open UDP 4790" in finding.fix
    wire = SimulatedPaths()
    wire.site = Site(wanted)
    wire.ends["host2"] = replace(wire.ends["host2"], no_vxlan="up: RTNETLINK answers: Address already in use")
    assert wire.only().seen.startswith("UDP 4790 is taken by something other than a VXLAN device")
    assert "sport = :4790`" in wire.only().fix
    wire = SimulatedPaths()
    wire.site = Site(wanted)
    for d in wire.paths:
        wire.paths[d] = MeasuredPath(dict.fromkeys(wire.paths[d].ports, "silent"), LOST_PINGS, LOST_PINGS)
    assert wire.only().fix.endswith("let firewalls pass UDP 4790, TCP and UDP 7946")


def test_rule_dropping_custom_vxlan_port_is_reported():
    wire = SimulatedPaths()
    wire.site = Site(inventory_of(3, backend="swarm", store={}, swarm={"port": 4790}))
    dropping = make_iptables_tables("-A INPUT -p udp --dport 4790 -j DROP")
    wire.machines["host2"] = replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, dropping))
    (rule,) = firewall.check_firewall_rules(replace(wire.facts, pairs=None))
    assert rule.seen.endswith("drops udp 4790 from host1, host3")
    assert rule.matters.startswith("names would resolve and nothing would answer")
    (seen,) = firewall.check_firewall_rules(wire.facts)
    assert seen.severity is Severity.NOTE, "its frames were seen to arrive"


def test_vxlan_blocked_both_ways_gives_finding_per_direction(wire):
    for d in (("host2", "host1"), ("host1", "host2")):
        wire.change(d, vxlan=LOST_PINGS)
    found = wire.found()
    assert [summarize_finding(f) for f in found] == [
        (Severity.ERROR, "pairs.vxlan", "host1", "host2"),
        (Severity.ERROR, "pairs.vxlan", "host2", "host1"),
    ]
    assert all(f.seen == "UDP 4789: VXLAN frames do not arrive" for f in found)


def test_vxlan_blocked_to_all_peers_gives_single_host_finding(wire):
    for d in wire.paths:
        if "host2" in d:
            wire.change(d, vxlan=LOST_PINGS)
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.vxlan", "host2", "")
    assert finding.seen == (
        "UDP 4789: VXLAN frames do not arrive: from it and to it, with all of its peers (host1 and host3)"
    )
    assert finding.fix.startswith("open UDP 4789 for host2: ")


def test_vxlan_blocked_fleet_wide_gives_single_finding():
    wire = SimulatedPaths(25)
    for d in wire.paths:
        wire.change(d, vxlan=LOST_PINGS)
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.vxlan", "", "")
    assert "in 600 directions: host1 -> host2, " in finding.seen
    assert finding.seen.endswith(" and 595 more")


@pytest.mark.parametrize("port", [*GOSSIP_PORTS, STORE_PORT])
@pytest.mark.parametrize(
    ("how", "seen", "fix"),
    [
        ("silent", "no answer", "a security group"),
        ("ECONNREFUSED", "refused", "a security group"),
        ("EHOSTUNREACH", "rejected on the path (EHOSTUNREACH)", "a security group"),
        ("mute", "the connection opens, but no data passes", "a security group"),
        ("E199", "E199", "a security group"),
        (
            "EPERM",
            "forbidden by the sender's own firewall (EPERM)",
            "the sender's own firewall drops it, by a rule that could not be judged",
        ),
    ],
)
def test_closed_port_is_error_describing_failure_mode(wire, port, how, seen, fix):
    wire.close(port, ("host2", "host1"), how=how)
    finding = wire.only()
    assert summarize_finding(finding) == (
        Severity.ERROR,
        f"pairs.{port.protocol}-{port.number}",
        "host2",
        "host1",
    )
    back = "" if port == STORE_PORT else "; one way: from host1 to host2 it is fine"
    assert finding.seen == f"{port}: {seen}{back}"
    assert finding.fix.endswith(fix)
    assert finding.matters


def test_store_port_unreachable_from_all_peers_gives_single_finding(wire):
    wire.close(STORE_PORT, ("host2", "host1"), ("host3", "host1"))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.tcp-8501", "host1", "")
    assert "to it, from all of its peers (host2 and host3)" in finding.seen


def test_closed_consul_raft_port_is_only_informational_with_single_consul_server(wire):
    wire.close(STORE_PEER_PORT, ("host2", "host1"), ("host3", "host1"))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.NOTE, "pairs.store-peers", "", "")
    assert finding.seen == "TCP 8300 closed: host2 -> host1 and host3 -> host1"


def test_all_traffic_blocked_from_one_host_to_another_gives_one_error_not_one_per_port(wire):
    """Connections in the reverse direction fail for lack of replies, which is not a second cause."""
    dead = MeasuredPath(
        dict.fromkeys((*GOSSIP_PORTS, STORE_PORT, STORE_PEER_PORT), "silent"), LOST_PINGS, LOST_PINGS
    )
    wire.paths["host2", "host1"] = dead
    wire.close(GOSSIP_PORTS[0], ("host1", "host2"))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.path", "host2", "host1")
    assert "10.0.0.11" in finding.fix
    assert "`advertise:`" in finding.fix
    assert "moby#17248" in finding.matters


def test_host_cut_off_from_all_peers_gives_one_error_not_one_per_peer(wire):
    for d in list(wire.paths):
        if "host3" in d:
            wire.paths[d] = MeasuredPath(dict.fromkeys(wire.paths[d].ports, "silent"), LOST_PINGS, LOST_PINGS)
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.path", "host3", "")


def test_filtered_icmp_is_only_informational_and_path_mtu_is_then_measured_over_vxlan(wire):
    for d in wire.paths:
        wire.change(d, underlay=LOST_PINGS)
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.NOTE, "pairs.icmp", "", "")
    assert "between any hosts" in finding.seen
    wire.change(("host1", "host2"), vxlan=Pings(10, 10, 1350, 0.2))
    mtu, _ = wire.found()
    assert summarize_finding(mtu) == (Severity.ERROR, "pairs.mtu", "host1", "host2")
    assert "--mtu 1400" in mtu.fix


def test_mtu_above_path_mtu_is_error(wire):
    wire.change(("host1", "host2"), underlay=Pings(10, 10, 1400, 0.2), vxlan=Pings(10, 10, 1350, 0.2))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.mtu", "host1", "host2")
    assert finding.seen == (
        "packets of 1500 bytes do not arrive, or only in fragments, those up to 1400 pass whole"
    )
    assert "`network: mtu: 1400`" in finding.fix
    assert "moby#24906" in finding.matters


def test_fragmentation_on_path_is_warning(wire):
    for d in wire.paths:
        if d[1] == "host2":
            wire.change(d, underlay=Pings(10, 10, 1420, 0.2))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.WARNING, "pairs.mtu", "host2", "")


def test_low_path_mtu_is_not_reported_when_configured_mtu_fits_it():
    wire = SimulatedPaths(mtu=1400)
    for d in wire.paths:
        wire.change(d, underlay=Pings(10, 10, 1400, 0.2), vxlan=Pings(10, 10, 1350, 0.2))
    assert wire.found() == []


def test_full_size_packet_lost_on_lossy_path_is_not_mtu_problem(wire):
    wire.change(("host1", "host2"), underlay=Pings(30, 20, 1492, 0.2))
    assert wire.only().check == "pairs.loss"


def test_packet_loss_between_hosts_is_warning(wire):
    wire.change(("host1", "host2"), underlay=Pings(30, 27, 1500, 0.2))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.WARNING, "pairs.loss", "host1", "host2")
    assert finding.seen == "packets get lost, up to 3 of 30"


def test_icmp_rate_limiting_is_not_reported_as_loss_and_mtu_problems_are_still_found(wire):
    wire.change(("host1", "host2"), underlay=Pings(30, 7, 84, 0.2))
    assert wire.found() == []
    wire.change(("host1", "host2"), vxlan=Pings(10, 10, 1350, 0.2))
    assert wire.only().check == "pairs.mtu"


def test_single_lost_packet_is_not_reported(wire):
    wire.change(("host1", "host2"), underlay=Pings(30, 29, 1500, 0.2))
    assert wire.found() == []


def test_high_latency_between_hosts_is_reported_as_informational(wire):
    for d in (("host1", "host2"), ("host2", "host1")):
        wire.change(d, underlay=replace(GOOD_UNDERLAY_PINGS, milliseconds=180.0))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.NOTE, "pairs.round-trip", "host1", "host2")
    assert finding.seen == "a round trip takes 180 ms, and more than 100 ms in 1 more"


@pytest.mark.parametrize(
    ("why", "check", "severity"),
    [
        ("device: RTNETLINK answers: Operation not supported", "pairs.vxlan-device", Severity.ERROR),
        ("device: Error: Unknown device type.", "pairs.vxlan-device", Severity.ERROR),
        ("up: RTNETLINK answers: Address already in use", "pairs.vxlan-port", Severity.ERROR),
        ("namespace: unshare ended", "pairs.measured", Severity.WARNING),
        ("device: RTNETLINK answers: Operation not permitted", "pairs.measured", Severity.WARNING),
    ],
)
def test_vxlan_probe_setup_failure_is_classified_by_reason(wire, why, check, severity):
    wire.ends["host2"] = replace(wire.ends["host2"], no_vxlan=why)
    for d in wire.paths:
        if "host2" in d:
            wire.change(d, vxlan=None)
    finding = wire.only()
    assert summarize_finding(finding) == (severity, check, "host2", "")
    assert why in finding.seen


def test_missing_kernel_vxlan_support_is_not_reported_again_by_host_to_host_checks(wire):
    why = "RTNETLINK answers: Operation not supported"
    wire.ends["host2"] = replace(wire.ends["host2"], no_vxlan=f"device: {why}")
    kernel = Kernel({"bridge": "", "veth": "", "vxlan": why}, 1024, True, ())
    wire.machines["host2"] = replace(HEALTHY_MACHINE, kernel=kernel)
    assert [f for f in wire.found() if f.check.startswith("pairs.")] == []


def test_host_to_host_checks_omit_failures_already_explained_by_a_firewall_rule(wire):
    dropping = make_iptables_tables("-A INPUT -p udp --dport 4789 -j DROP")
    wire.machines["host2"] = replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, dropping))
    for other in ("host1", "host3"):
        wire.change((other, "host2"), vxlan=LOST_PINGS)
    assert [f.check for f in wire.found()] == []
    wire.change(("host2", "host3"), vxlan=LOST_PINGS)
    assert [(f.check, f.host, f.peer) for f in wire.found()] == [("pairs.vxlan", "host2", "host3")]


def test_a_host_that_was_not_measured_is_a_warning(wire):
    wire.ends["host2"] = replace(wire.ends["host2"], lost=NO_PYTHON)
    wire.paths = {d: path for d, path in wire.paths.items() if "host2" not in d}
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.WARNING, "pairs.measured", "host2", "")
    assert "python3" in finding.fix


def make_taken_port(port, process, pid=12, address="10.0.0.11", errno="EADDRINUSE"):
    return TakenPort(port, address, errno, process, pid)


def test_gossip_listener_left_from_former_swarm_suggests_engine_restart(wire):
    """It does not answer a ping, since that swarm's gossip was encrypted. No firewall is to blame."""
    wire.ends["host2"] = replace(
        wire.ends["host2"], taken=tuple(make_taken_port(port, "dockerd") for port in GOSSIP_PORTS)
    )
    wire.close(GOSSIP_PORTS[1], ("host1", "host2"), ("host3", "host2"))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "pairs.udp-7946", "host2", "")
    assert finding.seen == "UDP 7946: its engine still listens there for a swarm that it has left"
    restart = f"`{RESTART_COMMAND}`"
    assert finding.fix == restart
    wire.close(GOSSIP_PORTS[1], ("host1", "host3"))
    assert [f.fix.partition(":")[0] for f in wire.found()] == [
        restart,
        "open UDP 7946 from 10.0.0.11 to 10.0.0.13",
    ]


def test_unanswered_port_7946_on_already_deployed_host_is_blamed_on_firewall(wire):
    wire.site = make_deployed_site()
    wire.ends["host2"] = replace(
        wire.ends["host2"], taken=tuple(make_taken_port(port, "dockerd") for port in GOSSIP_PORTS)
    )
    wire.close(GOSSIP_PORTS[1], ("host1", "host2"), ("host3", "host2"))
    assert wire.only().fix.startswith("open UDP 7946")


@pytest.mark.parametrize("port", GOSSIP_PORTS)
def test_gossip_port_held_by_dockerd_is_no_conflict(wire, port):
    wire.ends["host1"] = replace(wire.ends["host1"], taken=(make_taken_port(port, "dockerd"),))
    assert wire.found() == []


@pytest.mark.parametrize(
    ("port", "process", "who"),
    [
        (GOSSIP_PORTS[0], "serf", "taken by serf (pid 12)"),
        (GOSSIP_PORTS[1], "consul", "taken by consul (pid 12)"),
        (STORE_PORT, "python3", "taken by python3 (pid 12)"),
        (STORE_PEER_PORT, "", "taken by something that has no process"),
        (Port("udp", 8600), "dnsmasq", "taken by dnsmasq (pid 12)"),
    ],
)
def test_port_held_by_other_process_is_error_naming_process(wire, port, process, who):
    wire.ends["host1"] = replace(wire.ends["host1"], taken=(make_taken_port(port, process),))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "ports.taken", "host1", "")
    assert who in finding.seen
    assert finding.fix


def test_unmanaged_consul_on_needed_ports_gives_one_error_suggesting_to_reuse_it(wire):
    its = [
        make_taken_port(port, "consul")
        for port in (STORE_PORT, STORE_PEER_PORT, Port("udp", 8301), Port("udp", 8600))
    ]
    for name in ("host1", "host3"):
        wire.ends[name] = replace(wire.ends[name], taken=tuple(its))
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "ports.taken", "", "")
    assert finding.seen == (
        "a Consul that Overweave did not start runs on host1 and host3, on ports that the store needs: TCP "
        "8300, TCP 8501, UDP 8301 and UDP 8600"
    )
    assert finding.fix == (
        'leave it running. If every host has an agent of it, use it: `store: {external: "127.0.0.1:8500"}` '
        "in the inventory. If not, use another backend: `--backend swarm` or `--backend etcd`"
    )
    wire.site.boxes["host1"].containers["consul"] = ["consul:1.8.7", True, {SPEC_LABEL: "x"}]
    assert summarize_finding(wire.only()) == (Severity.ERROR, "ports.taken", "host3", "")


def test_unmanaged_etcd_on_needed_ports_gives_one_error_suggesting_another_backend(wire):
    wire.site = Site(inventory_of(3, backend="etcd", store={}))
    wire.ends["host1"] = replace(
        wire.ends["host1"],
        taken=(make_taken_port(Port("tcp", 2379), "etcd"), make_taken_port(Port("tcp", 2380), "etcd")),
    )
    finding = wire.only()
    assert summarize_finding(finding) == (Severity.ERROR, "ports.taken", "host1", "")
    assert finding.seen == (
        "an etcd that Overweave did not start runs here, on ports that the store needs: TCP 2379 and TCP 2380"
    )
    assert finding.fix == "leave it running, and use another backend: `--backend swarm` or `--backend consul`"


def test_port_taken_on_two_addresses_is_reported_once(wire):
    its = (make_taken_port(STORE_PORT, "nginx"), make_taken_port(STORE_PORT, "nginx", address="127.0.0.1"))
    wire.ends["host1"] = replace(wire.ends["host1"], taken=its)
    assert wire.only().check == "ports.taken"


def test_store_ports_held_by_managed_consul_are_no_conflict(wire):
    wire.ends["host1"] = replace(
        wire.ends["host1"],
        taken=(make_taken_port(STORE_PORT, "consul"), make_taken_port(STORE_PEER_PORT, "consul")),
    )
    wire.site.boxes["host1"].containers["consul"] = ["consul:1.8.7", True, {SPEC_LABEL: "x"}]
    assert wire.found() == []


def test_bind_failure_on_non_local_address_is_reported(wire):
    wire.ends["host1"] = replace(
        wire.ends["host1"], taken=(make_taken_port(GOSSIP_PORTS[0], "", errno="EADDRNOTAVAIL"),)
    )
    assert "can't be opened (EADDRNOTAVAIL)" in wire.only().seen
