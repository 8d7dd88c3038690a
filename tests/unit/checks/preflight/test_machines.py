"""Preflight's per-host checks: each single problem gives exactly the matching finding."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.preflight import store
from overweave.checks.preflight import firewall as firewalls
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.preflight.kernel import check_esp_support
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.errors import NoWayToPorts
from overweave.core.model import SPEC_LABEL
from overweave.remote.facts.between.paths import MeasuredPath, PairFacts, Pings
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.machine import ClockReading, Machine
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.forwarding import Forwarding
from overweave.remote.facts.system.disks import LOGS_FOLDER, RECORDS_FOLDER, Disk
from overweave.remote.facts.system.dns import DnsFacts
from overweave.remote.facts.system.kernel import Kernel, Nic
from overweave.remote.facts.system.systemd import EngineUnitState
from overweave.remote.firewall import iptables
from overweave.remote.firewall.rules import Tool

GIGA = 10**9


def make_iptables_tables(rules="", *, policy="ACCEPT", tool=Tool.IPTABLES_NFT):
    text = (
        f"*filter\n:INPUT {policy} [0:0]\n:FORWARD DROP [0:0]\n:OUTPUT ACCEPT [0:0]\n:DOCKER - [0:0]\n"
        f"-A FORWARD -o docker0 -j DOCKER\n-A FORWARD -i docker_gwbridge -j ACCEPT\n{rules}\nCOMMIT\n"
    )
    return tuple(iptables.parse_iptables(text, tool))


HEALTHY_MACHINE = Machine(
    kernel=Kernel({"bridge": "", "veth": "", "vxlan": ""}, 1024, True, (Nic("eth0", "eth0", "e1000", True),)),
    firewall=Firewall(Tool.IPTABLES_NFT, make_iptables_tables()),
    disks=(
        Disk("/var/lib/docker", 9 * GIGA, 10**6, True, for_images=True),
        *(Disk(path, 9 * GIGA, 10**6, True) for path in ("/etc", RECORDS_FOLDER, LOGS_FOLDER)),
    ),
    clock=ClockReading(1000.0, 0.1),
    names=DnsFacts((IPv4Address("10.0.0.1"),), True),
    services=(EngineUnitState("docker.service", "active", "success", 0, False),),
)


def run_preflight(*, machine=HEALTHY_MACHINE, inventory=None, box=None, engine=None):
    """Return the findings when host2 has the given changes and all other hosts are healthy."""
    site = Site(inventory or inventory_of(3))
    for key, value in (box or {}).items():
        assert hasattr(site.boxes["host2"], key)
        setattr(site.boxes["host2"], key, value)
    facts = site.facts()
    hosts = {
        name: replace(host_facts, engine=replace(host_facts.engine, id=f"of {name}", storage="overlay2"))
        for name, host_facts in facts.hosts.items()
    }
    if engine:
        hosts["host2"] = replace(hosts["host2"], engine=replace(hosts["host2"].engine, **engine))
    machines = {name: machine if name == "host2" else HEALTHY_MACHINE for name in hosts}
    return run_preflight_checks(replace(facts, hosts=hosts, machines=machines))


def summarize_findings(found):
    return [(f.check, f.severity.value, f.host) for f in found]


def machine_with_kernel(**more):
    return replace(HEALTHY_MACHINE, kernel=replace(HEALTHY_MACHINE.kernel, **more))


def machine_with_firewall(*args, **more):
    return replace(
        HEALTHY_MACHINE,
        firewall=replace(HEALTHY_MACHINE.firewall, tables=make_iptables_tables(*args, **more)),
    )


def machine_with_disk(path, **more):
    return replace(
        HEALTHY_MACHINE,
        disks=tuple(replace(d, **more) if d.path == path else d for d in HEALTHY_MACHINE.disks),
    )


def machine_with_containerd(**disk_changes):
    """Return a machine that keeps images in containerd, on a separate disk changed by ``disk_changes``."""
    disks = [replace(disk, for_images=False) for disk in HEALTHY_MACHINE.disks]
    images = Disk("/var/lib/containerd", 9 * GIGA, 10**6, True, for_images=True)
    return replace(HEALTHY_MACHINE, disks=(replace(images, **disk_changes), *disks))


def machine_with_service(**more):
    return replace(HEALTHY_MACHINE, services=(replace(HEALTHY_MACHINE.services[0], **more),))


def test_healthy_hosts_have_no_preflight_findings():
    assert run_preflight() == []


def test_kernel_without_esp_is_error_only_for_encrypted_network():
    machine = machine_with_kernel(unencrypted="Error: Requested AEAD algorithm not found.")
    assert run_preflight(machine=machine) == []
    site = Site(inventory_of(2, backend="swarm", store={}, network={"options": {"encrypted": ""}}))
    facts = replace(site.facts(), machines={"host1": HEALTHY_MACHINE, "host2": machine})
    assert [(f.where, f.line) for f in check_esp_support(facts)] == [
        (
            "host2",
            "error: the kernel can't encrypt packets (ESP): Error: Requested AEAD algorithm not found.: no "
            "container could join the encrypted network overweave -> `modprobe esp4`; if a module is not "
            "found: on Ubuntu, `apt-get install linux-modules-extra-$(uname -r)`, or install a kernel that "
            "has it",
        )
    ]


@pytest.mark.parametrize(
    ("machine", "check", "severity"),
    [
        (machine_with_kernel(links={"bridge": "", "veth": "", "vxlan": "Not supported"}),
         "kernel.links", "error"),
        (machine_with_kernel(links={}), "kernel.links", "note"),
        (replace(HEALTHY_MACHINE, forwarding=Forwarding({"ipv4/ip_forward": 0})),
         "kernel.forwarding", "warning"),
        (machine_with_kernel(bridge_filter=False), "kernel.br-netfilter", "warning"),
        (machine_with_kernel(neighbours=8), "kernel.neighbours", "warning"),
        (machine_with_kernel(nics=(Nic("eth0", "eth0", "vmxnet3", True),)), "kernel.checksums", "warning"),
        (machine_with_kernel(nics=(Nic("eth0", "eth0", "vmxnet3", None),)), "kernel.checksums", "note"),
        (machine_with_kernel(nics=(Nic("eth0", "eth0", "virtio_net", True),)), "kernel.checksums", "note"),
        (machine_with_kernel(nics=(Nic("eth0", "eth0", "bonding", False),
                                   Nic("eth0", "ens3", "vmxnet3", True))),
         "kernel.checksums", "warning"),
        (machine_with_firewall("-A INPUT -p udp -j DROP"), "firewall.input", "error"),
        (machine_with_firewall("-A OUTPUT -p tcp --dport 7946 -j DROP"), "firewall.output", "error"),
        (machine_with_firewall("-A OUTPUT -p tcp --dport 8501 -j REJECT"), "firewall.output", "error"),
        (machine_with_firewall("-A INPUT -p udp -m limit --limit 5/s -j DROP"), "firewall.input", "note"),
        (machine_with_firewall(policy="DROP"), "firewall.input", "error"),
        (replace(HEALTHY_MACHINE, firewall=replace(HEALTHY_MACHINE.firewall, problem="too many")),
         "firewall.rules", "note"),
        (replace(HEALTHY_MACHINE, firewall=Firewall(
            Tool.IPTABLES_NFT,
            make_iptables_tables("-A INPUT -i lo -j ACCEPT")
            + make_iptables_tables("-A INPUT -i lo -j ACCEPT", tool=Tool.IPTABLES_LEGACY))),
         "firewall.flavours", "warning"),
        (replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, ())),
         "firewall.engine-chains", "warning"),
        (machine_with_disk("/etc", writable=False), "resources.read-only", "error"),
        (machine_with_disk(RECORDS_FOLDER, free=10_000), "resources.disk", "error"),
        (machine_with_disk("/var/lib/docker", free=10_000_000), "resources.disk", "error"),
        (machine_with_disk("/var/lib/docker", free=400_000_000), "resources.disk", "warning"),
        (machine_with_containerd(free=10_000_000), "resources.disk", "error"),
        (machine_with_containerd(free=400_000_000), "resources.disk", "warning"),
        (machine_with_containerd(writable=False), "resources.read-only", "error"),
        (machine_with_disk(LOGS_FOLDER, inodes=3), "resources.inodes", "warning"),
        (replace(HEALTHY_MACHINE, clock=ClockReading(1031.0, 0.1)), "resources.clock", "warning"),
        (replace(HEALTHY_MACHINE, clock=ClockReading(960.0, 0.1)), "resources.clock", "warning"),
        (replace(HEALTHY_MACHINE, names=DnsFacts((), False)), "resources.own-name", "warning"),
        (replace(HEALTHY_MACHINE, names=DnsFacts((IPv4Address("10.211.0.2"),), True)),
         "addresses.resolvers", "error"),
        (machine_with_service(state="failed", result="start-limit-hit"), "engine.start-limit", "warning"),
        (machine_with_service(name="containerd.service", state="failed", result="exit-code"),
         "engine.units", "warning"),
        (machine_with_service(outdated=True), "engine.reload", "warning"),
        (machine_with_service(restarts=3), "engine.restarts", "note"),
    ],
)  # fmt: skip
def test_each_kernel_firewall_disk_or_clock_problem_is_reported_once_with_right_severity(
    machine, check, severity
):
    assert summarize_findings(run_preflight(machine=machine)) == [(check, severity, "host2")]


@pytest.mark.parametrize(
    "machine",
    [
        machine_with_kernel(neighbours=None),
        machine_with_kernel(
            nics=(Nic("eth0", "eth0", "vmxnet3", False), Nic("eth1", "eth1", "vmxnet3", True))
        ),
        machine_with_kernel(nics=(Nic("eth0", "eth0", "veth", True),)),
        machine_with_firewall("-A INPUT -p tcp --dport 8501 -j DROP"),
        machine_with_firewall("-A INPUT -s 10.0.0.12/32 -j DROP\n-A INPUT -p tcp --dport 22 -j DROP"),
        replace(HEALTHY_MACHINE, firewall=Firewall(None, ())),
        machine_with_disk("/var/lib/docker", inodes=None),
        machine_with_containerd(),
        replace(HEALTHY_MACHINE, disks=()),
        replace(HEALTHY_MACHINE, clock=ClockReading(1029.0, 0.1)),
        replace(HEALTHY_MACHINE, clock=ClockReading(1040.0, 20.0)),
        replace(HEALTHY_MACHINE, clock=None),
        replace(HEALTHY_MACHINE, names=DnsFacts((), None)),
        machine_with_service(state="inactive", restarts=2),
    ],
)
def test_harmless_or_unknown_host_settings_give_no_finding(machine):
    assert run_preflight(machine=machine) == []


@pytest.mark.parametrize(
    ("engine", "check", "severity"),
    [
        ({"id": "of host1"}, "identity.engine-id", "warning"),
        ({"live_restore": True}, "engine.live-restore", "warning"),
        ({"storage": "vfs"}, "engine.storage", "warning"),
        ({"storage": "native", "in_containerd": True}, "engine.storage", "warning"),
        ({"storage": "devicemapper", "on_loop": True}, "engine.storage", "warning"),
        ({"warnings": ("WARNING: No swap limit support\x1b[2J",)}, "engine.warnings", "note"),
    ],
)
def test_each_docker_daemon_problem_is_reported_once_without_control_characters(engine, check, severity):
    (its,) = run_preflight(engine=engine)
    assert (its.check, its.severity.value, its.host) == (check, severity, "host2")
    assert its.seen.isprintable()


@pytest.mark.parametrize(
    ("settings", "exec_start", "environment", "key"),
    [
        ({"hosts": ["fd://"]}, "/usr/sbin/dockerd -H fd:// $DOCKER_OPTS", "", "hosts"),
        ({"hosts": []}, "/usr/sbin/dockerd --host=fd://", "", "hosts"),
        ({"debug": True}, "/usr/sbin/dockerd $DOCKER_OPTS", "DOCKER_OPTS='-D --x'\n", "debug"),
        ({"log-opts": {}}, "/usr/sbin/dockerd ${OPTIONS}", 'OPTIONS="--log-opt max-size=1m"\n', "log-opts"),
        ({"data-root": "/d"}, "/usr/sbin/dockerd -g /d", "", "data-root"),
        ({"icc": False}, "/usr/sbin/dockerd --icc", "", "icc"),
        ({"debug": True}, "/usr/sbin/dockerd --label 'a", "", ""),
        ({"debug": True}, "/usr/sbin/dockerd", "DOCKER_OPTS=--debug\n", ""),
        ({"log-level": "warn"}, "/usr/sbin/dockerd --log-driver=x -H fd://", "", ""),
    ],
)
def test_option_set_in_both_flag_and_daemon_json_is_error(settings, exec_start, environment, key):
    its = run_preflight(box={"daemon_json": settings, "exec_start": exec_start, "environment": environment})
    assert summarize_findings(its) == ([("configuration.conflict", "error", "host2")] if key else [])
    assert all(f.seen == f"{key} is given both as a flag and in /etc/docker/daemon.json" for f in its)


def test_forward_drop_policy_warns_when_engine_iptables_is_off():
    box = {"daemon_json": {"iptables": False}}
    assert (
        run_preflight(box=box, machine=replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, ())))
        == []
    )
    dropping = "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD DROP [0:0]\nCOMMIT\n"
    rules = tuple(iptables.parse_iptables(dropping, Tool.IPTABLES_NFT))
    its = run_preflight(
        box=box, machine=replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, rules))
    )
    assert summarize_findings(its) == [("firewall.forward", "warning", "host2")]
    assert its[0].seen == "the engine leaves iptables alone, and the policy of FORWARD is DROP"


def test_cluster_store_deprecation_warning_is_ignored():
    assert (
        run_preflight(engine={"warnings": ("WARNING: … (cluster-advertise, cluster-store) is deprecated",)})
        == []
    )


def test_duplicate_machine_ids_are_reported():
    site = Site()
    facts = site.facts()
    hosts = {
        n: replace(its, identity=replace(its.identity, machine_id="one")) for n, its in facts.hosts.items()
    }
    its = run_preflight_checks(replace(facts, hosts=hosts))
    assert [(f.check, f.seen, f.host) for f in its] == [
        ("identity.machine-id", "it has the machine-id of host1", "host2"),
        ("identity.machine-id", "it has the machine-id of host1", "host3"),
    ]


def test_live_restore_set_only_in_daemon_json_is_warning():
    assert summarize_findings(run_preflight(box={"daemon_json": {"live-restore": True}})) == [
        ("engine.live-restore", "warning", "host2")
    ]


@pytest.mark.parametrize(
    ("subnet", "severity"),
    [("10.211.0.0/28", None), ("10.211.0.0/29", "error"), ("10.211.0.0/24", None)],
)
def test_subnet_too_small_for_fleet_is_error(subnet, severity):
    its = run_preflight(inventory=inventory_of(3, network={"subnet": subnet}))
    assert summarize_findings(its) == ([("addresses.room", severity, "")] if severity else [])


def test_subnet_with_few_spare_addresses_is_warning():
    assert summarize_findings(
        run_preflight(inventory=inventory_of(5, network={"subnet": "10.211.0.0/28"}))
    ) == [("addresses.room", "warning", "")]


def test_advertising_vagrant_nat_address_is_error():
    box = {
        "reached_at": "10.0.2.15",
        "interfaces": {"eth0": [1500, "10.0.2.15/24"], "eth1": [1500, "10.0.0.12/24"]},
        "routes": {"0.0.0.0/0": "eth0"},
    }
    (its,) = run_preflight(box=box)
    assert (its.check, its.severity.value, its.host) == ("addresses.nat", "error", "host2")
    assert its.fix == (
        "set `advertise:` in the inventory to an address that the others reach: it has eth1 (10.0.0.12)"
    )


def test_drop_rule_gives_single_finding_with_all_ports_and_fix():
    (its,) = run_preflight(
        machine=machine_with_firewall("-A INPUT -m comment --comment 'odd \x1b[2J' -j DROP")
    )
    assert its.seen == (
        "`-A INPUT -m comment --comment 'odd  [2J' -j DROP`, table filter (iptables), "
        "drops udp 4789, tcp 7946, udp 7946 from host1, host3"
    )
    assert its.fix == (
        "iptables -I INPUT -p udp -s 10.0.0.0/24 -m multiport --dports 4789,7946 -j ACCEPT && "
        "iptables -I INPUT -p tcp -s 10.0.0.0/24 --dport 7946 -j ACCEPT"
        "  # a reboot undoes this: no enabled service restores that chain from a file"
    )


def test_thousand_drop_rules_give_at_most_ten_findings():
    rules = "\n".join(f"-A INPUT -p udp -m length --length {n} -j DROP" for n in range(1000))
    assert len(run_preflight(machine=machine_with_firewall(rules))) <= 10


def test_docker_chains_are_not_expected_when_engine_or_iptables_is_off():
    bare = replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, ()))
    assert run_preflight(machine=bare, box={"daemon_json": {"iptables": False}}) == []
    assert run_preflight(machine=bare, box={"arguments": ["/usr/sbin/dockerd", "--iptables=false"]}) == []
    assert run_preflight(machine=bare, box={"running": False}) == []


def test_more_containers_than_neighbour_table_limit_is_reported():
    labels = {SPEC_LABEL: "x"}
    box = {"containers": {f"c{n}": ["busybox", True, labels] for n in range(1025)}}
    its = run_preflight(box=box)
    assert {f.check for f in its} == {"kernel.neighbours"}
    assert its[0].fix == "`sysctl -w net.ipv4.neigh.default.gc_thresh3=4096`, and in /etc/sysctl.d"


@pytest.mark.parametrize(("count", "even"), [(1, False), (2, True), (3, False), (4, True), (5, False)])
def test_even_number_of_cluster_store_servers_is_reported(count, even):
    assert [f.check for f in store.check_odd_server_count(count)] == (["store.servers"] if even else [])


def test_firewall_drop_rule_is_not_an_error_when_test_packets_still_arrive():
    site = Site()
    facts = site.facts()
    closed = machine_with_firewall("-A INPUT -p udp -j DROP")
    gossip = {Port("udp", 7946): "ok", Port("tcp", 7946): "ok"}
    lost, came = MeasuredPath(gossip, vxlan=Pings(3, 0, 0)), MeasuredPath(gossip, vxlan=Pings(3, 3, 1500))

    def judged(**paths):
        measured = PairFacts(1500, paths={(name, "host2"): path for name, path in paths.items()})
        machines = {name: closed if name == "host2" else HEALTHY_MACHINE for name in facts.hosts}
        return [
            (f.severity.value, f.seen.partition("(iptables), ")[2])
            for f in firewalls.check_firewall_rules(replace(facts, machines=machines, pairs=measured))
        ]

    assert judged(host1=came, host3=came) == [("note", "may drop udp 4789, udp 7946 from host1, host3")]
    assert judged(host1=lost, host3=came) == [("error", "drops udp 4789 from host1")]
    assert judged(host1=came) == [("error", "drops udp 4789, udp 7946 from host3")]


def test_unavailable_ssh_port_forwarding_is_an_error_with_cluster_store_but_not_swarm():
    closed = {"host2": NoWayToPorts("it forwards no ports", host="host2", hint="install Perl")}
    assert summarize_findings(
        run_preflight_checks(Site().facts().with_part(ClusterFacts, closed=closed))
    ) == [("store.ports", "error", "host2")]
    swarm = Site(inventory_of(3, backend="swarm", store={})).facts().with_part(ClusterFacts, closed=closed)
    assert run_preflight_checks(swarm) == []


@pytest.mark.parametrize(
    ("version", "root", "files"),
    [
        ("20.10.24+dfsg1", "/var/lib/docker", "/etc/docker/key.json"),
        ("23.0.0", "", "/var/lib/docker/engine-id /etc/docker/key.json"),
        ("28.1.1", "/srv/my data", "'/srv/my data/engine-id' /etc/docker/key.json"),
    ],
)
def test_fix_for_duplicate_docker_id_names_right_files_for_docker_version_and_data_root(version, root, files):
    findings = run_preflight(engine={"id": "of host1", "version": version, "root": root})
    assert [finding.fix for finding in findings if finding.check == "identity.engine-id"] == [
        f"`rm -f {files} && {RESTART_COMMAND}` on it"
    ]
