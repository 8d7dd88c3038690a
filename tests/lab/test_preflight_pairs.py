"""Preflight reports exactly the fault that was injected between hosts, and leaves nothing on the hosts.

The faults are on the wire, where no host's rules show them, so every finding comes from a measurement.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
from itertools import permutations, product
from pathlib import Path

import pytest
from tests.lab.marks import mark_long, on_both, on_current
from tests.lab.outcome import load_json_report
from tests.lab.overlays import list_overlay_namespaces

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

HOSTS = ("host1", "host2", "host3")
LIST_PROBE_RESOURCES = """\
ip -o link | awk -F': ' '{ print $2 }' | sort
ss -Hlntu | awk '{ print $1, $5 }' | sort
ps -e -o comm= | grep -xE 'perl|python3.*' || true
"""
LIST_FDB_AND_NEIGHBOURS = f"""\
{list_overlay_namespaces()} > /dev/null
for ns in $(find /run/docker/netns ! -type d); do
    # Docker 20.10 keeps the empty file of a removed container for up to a minute.
    nsenter --net=$ns bridge fdb show || continue
    nsenter --net=$ns ip neigh show nud permanent
done 2>/dev/null | grep -vE '^(33:33|01:00:5e):' | sort
"""
"""Omits the multicast groups, which an interface joins by itself. A bridge learns no such address."""


def list_probe_resources(bed):
    """Return the links, listeners and processes on the hosts that might belong to a measurement."""
    return [bed.do(host.name, LIST_PROBE_RESOURCES) for host in bed.hosts]


def await_boot_units(bed):
    """Wait for the unit that runs after each start of an engine: it announces its host's containers
    to all engines, which log that."""
    at_work = "systemctl is-active overweave-boot || true"
    wait_for(
        lambda: all(bed.do(h.name, at_work).strip() == "inactive" for h in bed.hosts),
        60,
        "the end of what a deployment gives engines to say",
    )


@pytest.fixture(scope="module", params=["clean", pytest.param("deployed", marks=pytest.mark.long)])
def kind(request):
    """Return the name of the bed fixture to use. The module scope groups all tests of one kind together."""
    return request.param


CLEAN_HOSTS_ONLY = pytest.mark.parametrize("kind", ["clean"], indirect=True)
"""Marks tests whose result does not depend on whether engines hold the ports."""


@pytest.fixture
def place(request, bed, kind):
    """Yield clean hosts, or deployed hosts whose engines hold the ports; afterwards, assert that they are
    unchanged."""
    request.getfixturevalue(kind)
    await_boot_units(bed)
    before, resources_before = bed.state(), list_probe_resources(bed)
    yield bed
    bed.mend()
    wait_for(lambda: list_probe_resources(bed) == resources_before, 20, "an end of everything that measured")
    assert bed.state() == before


def run_preflight(bed, *words):
    """Run preflight; return the findings, gravest first, both as (check, severity, host, peer) and in
    full."""
    path = bed.folder / "preflight.json"
    path.unlink(missing_ok=True)
    ran = bed.fab("preflight", "--json", str(path), *words)
    found = [f for f in load_json_report(path)["findings"] if f["check"] != "engine.warnings"]
    assert ran.status == (4 if any(f["severity"] == "error" for f in found) else 0), ran
    return [(f["check"], f["severity"], f["host"], f["peer"]) for f in found], found


def drop_on_wire(bed, from_, to, *match):
    """Lose packets between two hosts, on the wire."""
    called = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
    assert called.read_text() == "1\n", "this machine's rules see no frames between hosts"
    source, target = (bed.lab.host(name).address for name in (from_, to))
    rule = ("FORWARD", "-i", bed.lab.spec.bridge, "-s", source, "-d", target, *match, "-j", "DROP")
    bed.machine("iptables", "-w", "-I", *rule)
    bed.undo.append(lambda: bed.machine("iptables", "-w", "-D", *rule))


def match_port(protocol, port):
    return "-p", protocol, "--dport", str(port)


@on_both
def test_healthy_underlay_gives_no_findings(place):
    assert run_preflight(place) == ([], [])


PORTS = [
    ("pairs.vxlan", "udp", 4789),
    ("pairs.tcp-7946", "tcp", 7946),
    ("pairs.udp-7946", "udp", 7946),
]


@on_both
@pytest.mark.parametrize(("check", "protocol", "port"), PORTS)
def test_port_blocked_in_single_direction_is_reported_as_unidirectional(place, check, protocol, port):
    drop_on_wire(place, "host2", "host3", *match_port(protocol, port))
    brief, (found,) = run_preflight(place)
    assert brief == [(check, "error", "host2", "host3")]
    assert "; one way: from host3 to host2 it is fine" in found["seen"]
    host2, host3 = (place.lab.host(name).address for name in ("host2", "host3"))
    assert found["fix"] == (
        f"open {protocol.upper()} {port} from {host2} to {host3}: "
        "check what filters between the hosts, such as a security group"
    )


@pytest.mark.long
@CLEAN_HOSTS_ONLY
@pytest.mark.parametrize(("check", "protocol", "port"), PORTS[:1])
def test_port_blocked_in_both_directions_gives_two_findings(place, check, protocol, port):
    for pair in (("host1", "host3"), ("host3", "host1")):
        drop_on_wire(place, *pair, *match_port(protocol, port))
    brief, found = run_preflight(place)
    assert brief == [(check, "error", "host1", "host3"), (check, "error", "host3", "host1")]
    assert not any("one way" in f["seen"] for f in found)


@pytest.mark.long
@CLEAN_HOSTS_ONLY
@pytest.mark.parametrize(("check", "protocol", "port"), PORTS[1:2])
def test_host_blocked_from_all_peers_is_reported_once(place, check, protocol, port):
    for other in ("host1", "host3"):
        drop_on_wire(place, "host2", other, *match_port(protocol, port))
        drop_on_wire(place, other, "host2", *match_port(protocol, port))
    assert run_preflight(place)[0] == [(check, "error", "host2", "")]


def test_blocked_store_port_is_reported_for_affected_pair(clean):
    """Only on clean hosts: engines that use the store would take a minute to answer (moby#29316)."""
    drop_on_wire(clean, "host2", "host1", *match_port("tcp", 8501))
    assert run_preflight(clean)[0] == [("pairs.tcp-8501", "error", "host2", "host1")]


@pytest.mark.long
def test_store_port_blocked_for_all_peers_is_reported_on_server(clean):
    drop_on_wire(clean, "host2", "host1", *match_port("tcp", 8501))
    drop_on_wire(clean, "host3", "host1", *match_port("tcp", 8501))
    assert run_preflight(clean)[0] == [("pairs.tcp-8501", "error", "host1", "")]


@pytest.mark.long
def test_blocked_consul_server_to_server_ports_are_only_a_note_with_a_single_server(place):
    for protocol in ("tcp", "udp"):
        drop_on_wire(place, "host2", "host1", "-p", protocol, "--dport", "8300:8301")
    brief, (found,) = run_preflight(place)
    assert brief == [("pairs.store-peers", "note", "", "")]
    assert found["seen"] == "TCP 8300, TCP 8301 and UDP 8301 closed: host2 -> host1"


@pytest.mark.long
def test_host_pair_with_all_probes_blocked_gives_one_error_not_one_per_port(place):
    for protocol in ("udp", "icmp"):
        drop_on_wire(place, "host3", "host2", "-p", protocol)
    drop_on_wire(place, "host3", "host2", *match_port("tcp", 7946))
    assert run_preflight(place)[0] == [("pairs.path", "error", "host3", "host2")]


@pytest.mark.long
@CLEAN_HOSTS_ONLY
def test_blocked_icmp_is_only_info(place):
    for pair in permutations(HOSTS, 2):
        drop_on_wire(place, *pair, "-p", "icmp")
    assert run_preflight(place)[0] == [("pairs.icmp", "note", "", "")]


@pytest.mark.long
@CLEAN_HOSTS_ONLY
def test_packet_loss_gives_warning(place):
    """Only ICMP is dropped: ssh with a third of its packets lost could take arbitrarily long."""
    # One counter for all series of pings could fall into step with them, and hit only one.
    every_third = ("-m", "statistic", "--mode", "nth", "--every", "3", "--packet", "0")
    for peer, kind in product(("host1", "host2"), ("echo-request", "echo-reply")):
        drop_on_wire(place, peer, "host3", "-p", "icmp", "--icmp-type", kind, *every_third)
    found = {f[:3] for f in run_preflight(place)[0]}
    assert ("pairs.loss", "warning", "host3") in found


@pytest.mark.long
@CLEAN_HOSTS_ONLY
def test_high_latency_is_reported_as_info(place):
    host3 = place.lab.host("host3")
    place.undo.append(lambda: faults.clear_faults(host3))
    faults.apply_netem(host3, delay_ms=150)
    assert [f[:2] for f in run_preflight(place)[0]] == [("pairs.round-trip", "note")]


def shrink_path_mtu(bed):
    """Make the path MTU between host2 and the other hosts smaller than its interface's MTU.

    A smaller MTU on the link itself would also break the operator's ssh.
    """
    for pair in permutations(HOSTS, 2):
        if "host2" in pair:
            drop_on_wire(bed, *pair, "-m", "length", "--length", "1401:")


@on_current
@CLEAN_HOSTS_ONLY
def test_path_mtu_below_network_mtu_is_error_with_suggested_value(place):
    shrink_path_mtu(place)
    brief, (found,) = run_preflight(place, "--mtu", "1500")
    assert brief == [("pairs.mtu", "error", "host2", "")]
    assert "those up to 1400 pass whole" in found["seen"]
    assert "`network: mtu: 1400`" in found["fix"]


@pytest.mark.long
def test_small_path_mtu_passes_with_matching_or_automatic_network_mtu(clean):
    shrink_path_mtu(clean)
    assert run_preflight(clean, "--mtu", "1400") == run_preflight(clean) == ([], [])


@contextlib.contextmanager
def occupy_port(bed, host, protocol, number):
    """Run a process on a host that holds a port until the block ends."""
    kind = "DGRAM" if protocol == "udp" else "STREAM"
    program = (
        f"$| = 1; socket my $s, AF_INET, SOCK_{kind}, 0; setsockopt $s, SOL_SOCKET, SO_REUSEADDR, 1; "
        f"bind $s, pack_sockaddr_in({number}, INADDR_ANY) or die $!; "
        + ("listen $s, 1; " if protocol == "tcp" else "")
        + "print qq(up\\n); <STDIN>"
    )
    words = ("nsenter", "-t", str(bed.lab.host(host).pid), "-a", "perl", "-MSocket", "-e", program)
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "up\n"
        try:
            yield
        finally:
            process.communicate()


@pytest.mark.parametrize(
    ("host", "port"),
    [
        ("host2", "tcp 7946"),
        *mark_long(
            ("host3", "udp 7946"), ("host1", "tcp 8500"), ("host1", "tcp 8501"), ("host1", "udp 8600")
        ),
    ],
)
def test_port_in_use_is_reported_with_owning_process(clean, host, port):
    protocol, number = port.split()
    before = list_probe_resources(clean)
    with occupy_port(clean, host, protocol, int(number)):
        brief, (found,) = run_preflight(clean)
    assert brief == [("ports.taken", "error", host, "")]
    assert f"{protocol.upper()} {number} at " in found["seen"]
    assert "is taken by perl (pid " in found["seen"]
    wait_for(lambda: list_probe_resources(clean) == before, 20, "an end of everything")


@on_current
def test_vxlan_port_in_use_is_error(clean):
    with occupy_port(clean, "host2", "udp", 4789):
        brief, _ = run_preflight(clean)
    assert brief == [("pairs.vxlan-port", "error", "host2", "")]


def test_preflight_warns_that_paths_of_host_without_python_were_not_measured(clean):
    clean.do("host2", "mkdir /usr/bin/away && mv /usr/bin/python3* /usr/bin/away")
    clean.undo.append(lambda: clean.do("host2", "mv /usr/bin/away/* /usr/bin && rmdir /usr/bin/away"))
    brief, (found,) = run_preflight(clean)
    assert brief == [("pairs.measured", "warning", "host2", "")]
    assert "python3" in found["fix"]


def test_preflight_adds_no_engine_logs_store_logs_or_fdb_entries(deployed):
    # libnetwork's watcher of neighbours says so when a signal of its runtime interrupts it, at any moment.
    logs_of = "journalctl -q -u docker -o cat | grep -v 'Failed to receive from netlink: interrupted'"

    def said():
        logs = {h.name: deployed.do(h.name, logs_of) for h in deployed.hosts}
        return logs | {"consul": deployed.do("host1", "docker logs consul 2>&1")}

    def rows():
        return {
            h.name: set(deployed.do(h.name, LIST_FDB_AND_NEIGHBOURS).splitlines()) for h in deployed.hosts
        }

    await_boot_units(deployed)
    before = said(), rows()
    assert all("vxlan0" in "".join(lines) for lines in before[1].values())
    assert run_preflight(deployed) == ([], [])
    assert {name: now.removeprefix(before[0][name]) for name, now in said().items()} == dict.fromkeys(
        before[0], ""
    )
    # What a bridge has learned by itself it forgets by itself, at any moment.
    assert {name: now - before[1][name] for name, now in rows().items()} == {
        name: set() for name in before[1]
    }


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT], ids=["SIGKILL", "Ctrl-C"])
def test_interrupted_preflight_leaves_no_links_listeners_or_processes(place, number):
    """Probes that get no answer go on for a while, and that is when it is ended."""
    drop_on_wire(place, "host2", "host3", *match_port("tcp", 7946))
    before = list_probe_resources(place)
    with place.start("preflight", inventory=place.inventory, start_new_session=True) as process:
        try:
            wait_for(
                lambda: "python3" in place.do("host2", LIST_PROBE_RESOURCES), 20, "the program on the host"
            )
            process.send_signal(number)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(10)
        finally:
            process.kill()
    wait_for(lambda: list_probe_resources(place) == before, 20, "an end of everything that measured")
