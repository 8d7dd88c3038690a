"""Preflight reports exactly the fault that was injected on a host, and changes nothing.

A path between hosts that is blocked by the same fault is not reported a second time.
"""

from __future__ import annotations

from dataclasses import dataclass

import pytest
from tests.lab.host_state import LIST_FILES_SCRIPT
from tests.lab.marks import CURRENT, CURRENT_ID, mark_long
from tests.lab.outcome import load_json_report
from tests.lab.slot import NET

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

HOSTS = ("host1", "host2", "host3")
DUMP_FIREWALL_RULES = """\
{ iptables-save; iptables-legacy-save; } | grep -v '^[#:]'
nft list ruleset | sed 's/packets .* bytes [0-9]*//'
"""
RESTART = "systemctl reset-failed docker docker.socket; systemctl restart docker"
DAEMON_JSON = "/etc/docker/daemon.json"
REMOVE_DAEMON_JSON = f"rm -f {DAEMON_JSON}"


@dataclass(frozen=True)
class HostFault:
    """A fault to inject on a host, and the findings that preflight should report.

    ``broke`` and ``mended`` are the shell scripts that inject and undo the fault. ``found`` lists the
    expected checks with their severities, and ``seen`` is a part of the first one's message. ``alone`` means
    that the fault runs on host2 with no other fault at the same time, because other hosts notice it.
    """

    name: str
    broke: str
    mended: str
    found: tuple[str, ...]
    seen: str
    alone: bool = False

    def __str__(self) -> str:
        return self.name


def format_daemon_json_write(text):
    return f"echo '{text}' > {DAEMON_JSON}"


def make_wrapper_scripts(program, script):
    """Return the scripts that shadow a program with a wrapper and remove the wrapper again."""
    path = f"/usr/local/sbin/{program}"
    return f"printf '#!/bin/sh\\n%s\\n' '{script}' > {path}; chmod +x {path}", f"rm {path}"


def make_tmpfs_scripts(path, size="1g", *, more=""):
    """Return the scripts that mount an empty file system over a folder and unmount it again."""
    return (
        f"test -d {path} || mkdir {path}; mount -t tmpfs -o size={size} lab-fault {path}; {more or 'true'}",
        f"umount {path}; rmdir {path} 2>/dev/null || true",
    )


FAULTS = (
    HostFault(
        "a name server inside the subnet",
        "echo nameserver 10.211.0.2 > /etc/resolv.conf",
        ": > /etc/resolv.conf",
        ("addresses.resolvers error",),
        "its name server 10.211.0.2 is inside the subnet 10.211.0.0/16",
    ),
    HostFault(
        "a route to a peer by another interface",
        # Without a word of ARP from there: the others would believe it longer than the test takes.
        f"ping -qc1 {NET}.13; mac=$(ip neigh show {NET}.13 | cut -d' ' -f5); "
        "ip link add link eth0 name other0 type macvlan mode bridge; "
        "sysctl -qw net.ipv4.conf.other0.arp_ignore=1; ip link set other0 up; "
        f"ip neigh replace {NET}.13 lladdr $mac dev other0 nud permanent; "
        f"ip route add {NET}.13/32 dev other0 src {NET}.12",
        "ip link delete other0",
        ("addresses.interface warning",),
        f"host2 sends to {NET}.13 by other0, not by eth0",
        alone=True,
    ),
    HostFault(
        "live-restore",
        format_daemon_json_write('{"live-restore": true}') + "; systemctl reload docker",
        f"{REMOVE_DAEMON_JSON}; {RESTART}",
        ("engine.live-restore warning",),
        "live-restore is on",
    ),
    HostFault(
        "copies of layers in full",
        format_daemon_json_write('{"storage-driver": "vfs"}') + f"; {RESTART}",
        f"{REMOVE_DAEMON_JSON}; {RESTART}; rm -rf /var/lib/docker/vfs /var/lib/docker/image/vfs",
        ("engine.storage warning",),
        "the storage driver vfs copies every layer in full",
    ),
    HostFault(
        "what the engine warns of",
        "sysctl -qw net.bridge.bridge-nf-call-iptables=0",
        "sysctl -qw net.bridge.bridge-nf-call-iptables=1",
        ("engine.warnings note",),
        "the engine warns: bridge-nf-call-iptables is disabled",
    ),
    HostFault(
        "a flag that is in daemon.json too",
        format_daemon_json_write('{"hosts": ["fd://"]}'),
        REMOVE_DAEMON_JSON,
        ("configuration.conflict error",),
        "hosts is given both as a flag and in /etc/docker/daemon.json",
    ),
    HostFault(
        "too many starts",
        "for n in 1 2 3 4 5 6; do systemctl restart docker || exit 0; done; exit 1",
        "systemctl reset-failed docker docker.socket; systemctl start docker.socket docker",
        ("engine.start-limit warning", "engine.units warning"),
        "docker.service has failed: start-limit-hit",
    ),
    HostFault(
        "unit files that systemd has not read",
        "mkdir /etc/systemd/system/docker.service.d; "
        "echo '[Service]' > /etc/systemd/system/docker.service.d/10-x.conf",
        "rm -r /etc/systemd/system/docker.service.d; systemctl daemon-reload",
        ("engine.reload warning",),
        "the files of docker.service have changed since systemd read them",
    ),
    HostFault(
        "a kernel without VXLAN",
        *make_wrapper_scripts(
            "ip",
            'case "$*" in *ow-link*vxlan*) echo Operation not supported; exit 2;; esac; exec /bin/ip "$@"',
        ),
        ("kernel.links error",),
        "no vxlan link can be made: Operation not supported",
    ),
    HostFault(
        "no forwarding",
        "sysctl -qw net.ipv4.ip_forward=0",
        "sysctl -qw net.ipv4.ip_forward=1",
        ("kernel.forwarding warning", "engine.warnings note"),
        "net.ipv4.ip_forward is 0",
    ),
    HostFault(
        "no br_netfilter",
        *make_tmpfs_scripts("/proc/sys/net/bridge"),
        ("kernel.br-netfilter warning", "engine.warnings note"),
        "the kernel module br_netfilter is not loaded, and can't be",
    ),
    HostFault(
        "a small neighbour table",
        *make_tmpfs_scripts(
            "/proc/sys/net/ipv4/neigh",
            more="mkdir /proc/sys/net/ipv4/neigh/default; "
            "echo 8 > /proc/sys/net/ipv4/neigh/default/gc_thresh3",
        ),
        ("kernel.neighbours warning",),
        "the neighbour table holds 8, and this fleet may need 12",
    ),
    HostFault(
        "a card that computes checksums wrongly",
        *make_wrapper_scripts(
            "ethtool", 'case "$1" in -i) echo driver: vmxnet3;; *) exec /sbin/ethtool "$@";; esac'
        ),
        ("kernel.checksums warning",),
        "eth0 computes checksums of packets, and is a vmxnet3",
    ),
    HostFault(
        "rules of both flavours",
        "iptables-legacy -A INPUT -i lo -j ACCEPT",
        "iptables-legacy -D INPUT -i lo -j ACCEPT",
        ("firewall.flavours warning",),
        "both iptables-nft and iptables-legacy have rules; `iptables` is iptables-nft",
    ),
    HostFault(
        "a rule of iptables",
        "iptables -A INPUT -p udp --dport 4789 -j DROP",
        "iptables -F INPUT",
        ("firewall.input error",),
        "`-A INPUT -p udp -m udp --dport 4789 -j DROP`, table filter (iptables), drops udp 4789 from "
        "host1, host3",
        alone=True,
    ),
    HostFault(
        "a rule of iptables for what leaves",
        "iptables -A OUTPUT -p tcp --dport 7946 -j REJECT",
        "iptables -F OUTPUT",
        ("firewall.output error",),
        "`-A OUTPUT -p tcp -m tcp --dport 7946 -j REJECT --reject-with icmp-port-unreachable`, "
        "table filter (iptables), drops tcp 7946 to host1, host3",
        alone=True,
    ),
    HostFault(
        "a policy of iptables-legacy",
        "iptables-legacy -A INPUT -i lo -j ACCEPT; iptables-legacy -A INPUT -p tcp --dport 22 -j ACCEPT; "
        "iptables-legacy -P INPUT DROP",
        "iptables-legacy -P INPUT ACCEPT; iptables-legacy -F INPUT",
        ("firewall.input error", "firewall.flavours warning"),
        "the policy of INPUT, table filter (iptables-legacy), drops udp 4789, tcp 7946, udp 7946 from "
        "host1, host3",
        alone=True,
    ),
    HostFault(
        "a table of nftables",
        "nft add table inet site; "
        'nft add chain inet site incoming "{ type filter hook input priority 5; }"; '
        'nft add rule inet site incoming udp dport "{ 4789, 7946 }" counter drop',
        "nft delete table inet site",
        ("firewall.input error",),
        "drops udp 4789, udp 7946 from host1, host3",
        alone=True,
    ),
    HostFault(
        "ufw",
        "ufw allow 22/tcp; ufw --force enable",
        "ufw --force reset",
        ("firewall.input error",),
        "the policy of INPUT, table filter (ufw), drops udp 4789, tcp 7946, udp 7946 from host1, host3",
        alone=True,
    ),
    HostFault(
        "firewalld",
        "systemctl start firewalld; systemctl restart docker",
        "systemctl stop firewalld; systemctl restart docker",
        ("firewall.input error",),
        "table firewalld (firewalld), drops udp 4789, tcp 7946, udp 7946 from host1, host3",
        alone=True,
    ),
    HostFault(
        "nothing is forwarded, and the engine leaves that alone",
        format_daemon_json_write('{"iptables": false}')
        + "; iptables -F; iptables -X; iptables -P FORWARD DROP; "
        + RESTART,
        f"{REMOVE_DAEMON_JSON}; {RESTART}",
        ("firewall.forward warning",),
        "the engine leaves iptables alone, and the policy of FORWARD is DROP",
    ),
    HostFault(
        "the engine's rules gone",
        "iptables -F FORWARD",
        RESTART,
        ("firewall.engine-chains warning",),
        "the engine's chains are gone from iptables",
    ),
    HostFault(
        "no room for images",
        *make_tmpfs_scripts("/var/lib/docker", "10m"),
        ("resources.disk error",),
        "/var/lib/docker has 10 MB free, and ",
    ),
    HostFault(
        "little room for images",
        *make_tmpfs_scripts("/var/lib/docker", "100m"),
        ("resources.disk warning",),
        "/var/lib/docker has only 104 MB free",
    ),
    HostFault(
        "no room for records",
        *make_tmpfs_scripts("/var/lib/overweave", "1m"),
        ("resources.disk error",),
        "/var/lib/overweave has 1 MB free, and 4 MB are needed",
    ),
    HostFault(
        "no room for logs",
        *make_tmpfs_scripts("/var/log", "1m"),
        ("resources.disk warning",),
        "/var/log/overweave has 1 MB free, and 4 MB are needed",
    ),
    HostFault(
        "no room for more files",
        *make_tmpfs_scripts("/var/log", "10m,nr_inodes=10"),
        ("resources.inodes warning",),
        "the file system of /var/log/overweave can take 9 more files",
    ),
    HostFault(
        "a read-only /etc",
        "mount --bind /etc /etc; mount -o remount,bind,ro /etc",
        "umount /etc",
        ("resources.read-only error",),
        "/etc can't be written to",
    ),
    HostFault(
        "a clock that is wrong",
        *make_wrapper_scripts("date", "echo $(($(/bin/date +%s) - 60)).5"),
        ("resources.clock warning",),
        "s behind the other hosts'",
        alone=True,
    ),
    HostFault(
        "a host that does not know its name",
        "cp /etc/hosts /etc/hosts.was; echo 127.0.0.1 localhost > /etc/hosts",
        "cat /etc/hosts.was > /etc/hosts; rm /etc/hosts.was",
        ("resources.own-name warning",),
        "it can't resolve its own name, ",
    ),
)


@pytest.fixture(scope="module")
def saw_nothing(bed):
    """Assert that a bed without faults has no findings, which is the baseline for the other tests."""
    bed.make_clean()
    assert run_preflight(bed) == []


def snapshot_hosts(bed):
    """Return the hosts' state, files and firewall rules. The state is None if an engine is down."""
    down = any("inactive" in bed.do(name, "systemctl is-active docker || echo inactive") for name in HOSTS)
    return (None if down else bed.state()), [
        bed.do(h.name, LIST_FILES_SCRIPT + DUMP_FIREWALL_RULES) for h in bed.hosts
    ]


def run_preflight(bed, *words, settled=True, **more):
    """Run preflight, assert that it changes neither hosts nor rules, and return the findings, gravest first.

    With ``settled`` false, something else is still changing the hosts, so they are not compared.
    """
    before = snapshot_hosts(bed)
    path = bed.folder / "preflight.json"
    ran = bed.fab("preflight", "--json", str(path), *words, **more)
    assert not settled or snapshot_hosts(bed) == before
    found = load_json_report(path)["findings"]
    assert ran.status == (4 if any(f["severity"] == "error" for f in found) else 0), ran
    if bed.hosts[0].engine == CURRENT:
        # Its lab hosts may have no controllers of control groups, and the engine warns of that.
        return [f for f in found if f["check"] != "engine.warnings"]
    return found


def summarize_findings(found):
    return [(f"{f['check']} {f['severity']}", f["host"]) for f in found]


CONCURRENT_FAULTS = [fault for fault in FAULTS if not fault.alone]
FIRST_FAULTS = range(0, len(CONCURRENT_FAULTS), len(HOSTS))
"""Where each run starts in that list. CI has a sample of the runs, and unit tests of all their checks."""
FINDINGS_WITH_FIX_COMMAND = ("firewall.input error", "firewall.output error")
"""The findings whose fix is a command that can be run as printed."""


@pytest.mark.parametrize(
    "first",
    [*FIRST_FAULTS[::3], *mark_long(*FIRST_FAULTS[1::3], *FIRST_FAULTS[2::3])],
    ids=lambda n: str(CONCURRENT_FAULTS[n]),
)
def test_preflight_reports_exactly_the_fault_injected_on_each_host(clean, saw_nothing, first):
    faults_by_host = dict(zip(HOSTS, CONCURRENT_FAULTS[first:], strict=False))
    for host, fault in faults_by_host.items():
        clean.do(host, fault.broke)
        clean.undo.append(lambda host=host, fault=fault: clean.do(host, fault.mended))
    found = run_preflight(clean)
    assert sorted(summarize_findings(found)) == sorted(
        (check, host) for host, its in faults_by_host.items() for check in its.found
    )
    for host, fault in faults_by_host.items():
        its = next(f for f in found if (f["host"], f"{f['check']} {f['severity']}") == (host, fault.found[0]))
        assert fault.seen in its["seen"]
        assert its["fix"] or its["severity"] == "note"


ISOLATED_FAULTS = {fault.name: fault for fault in FAULTS if fault.alone}
CURRENT_ENGINE_FAULTS = ("a table of nftables", "a clock that is wrong")


@pytest.mark.parametrize(
    ("bed", "fault"),
    [
        *(
            pytest.param(CURRENT, ISOLATED_FAULTS[name], id=f"{CURRENT_ID}-{name}")
            for name in CURRENT_ENGINE_FAULTS
        ),
        *(
            pytest.param(None, fault, id=name, marks=pytest.mark.long)
            for name, fault in ISOLATED_FAULTS.items()
        ),
    ],
    indirect=["bed"],
    scope="module",
)
def test_preflight_reports_single_fault_and_printed_firewall_fix_works(clean, saw_nothing, fault):
    clean.do("host2", fault.broke)
    clean.undo.append(lambda: clean.do("host2", fault.mended))
    found = run_preflight(clean)
    assert summarize_findings(found) == [(check, "host2") for check in fault.found]
    assert fault.seen in found[0]["seen"]
    assert found[0]["fix"]
    if fault.found[0] in FINDINGS_WITH_FIX_COMMAND:
        clean.do("host2", found[0]["fix"])
        # Told that firewalld has reloaded, the engine writes its own rules again.
        after = {f["check"] for f in run_preflight(clean, settled=fault.name != "firewalld")}
        assert not after & {"firewall.input", "firewall.output"}


@pytest.mark.long
def test_preflight_warns_of_duplicate_machine_id(clean, saw_nothing):
    of_host1 = clean.do("host1", "cat /etc/machine-id").strip()
    clean.do("host2", f"echo {of_host1} > /root/id; mount --bind /root/id /etc/machine-id")
    clean.undo.append(lambda: clean.do("host2", "umount /etc/machine-id; rm /root/id"))
    assert summarize_findings(run_preflight(clean)) == [("identity.machine-id warning", "host2")]


@pytest.mark.long
def test_preflight_warns_of_duplicate_engine_id(clean, saw_nothing):
    key = clean.do("host1", "cat /etc/docker/key.json")
    clean.do("host2", f"cp -p /etc/docker/key.json /root/; echo '{key}' > /etc/docker/key.json; {RESTART}")
    clean.undo.append(lambda: clean.do("host2", f"mv /root/key.json /etc/docker/; {RESTART}"))
    assert summarize_findings(run_preflight(clean)) == [("identity.engine-id warning", "host2")]


@pytest.mark.long
def test_preflight_reports_repeated_engine_restarts(clean, saw_nothing):
    folder = "/run/systemd/system/docker.service.d"
    clean.do(
        "host2",
        f"mkdir -p {folder}\n"
        f"printf '[Unit]\\nStartLimitIntervalSec=0\\n[Service]\\nRestartSec=0\\n' > {folder}/x.conf\n"
        "systemctl daemon-reload",
    )
    clean.undo.append(lambda: clean.do("host2", f"rm -r {folder}; systemctl daemon-reload; {RESTART}"))
    for restarts in (1, 2, 3):
        clean.do("host2", "kill -9 $(systemctl show -p MainPID --value docker)")
        again = (
            f"systemctl show -p NRestarts,ActiveState docker | grep -c -e =active -e ={restarts} | grep -x 2"
        )
        wait_for(lambda again=again: clean.lab.host("host2").run(("sh", "-c", again)).ok, 20, "the engine")
    (found,) = run_preflight(clean)
    assert summarize_findings([found]) == [("engine.restarts note", "host2")]
    assert found["seen"] == "systemd has restarted docker.service 3 times by itself"


@pytest.mark.long
def test_preflight_refuses_advertised_vagrant_nat_address(clean, saw_nothing):
    for name in ("host1", "host2", "host3"):
        clean.do(
            name,
            "ip link add nat0 type veth peer name nat1; ip link set nat1 up; ip link set nat0 up; "
            "ip address add 10.0.2.15/24 dev nat0",
        )
        clean.undo.append(lambda name=name: clean.do(name, "ip link delete nat0"))
    inventory = clean.wanted()
    inventory["hosts"]["host2"]["advertise"] = "nat0"
    found = run_preflight(clean, inventory=clean.write("nat.yml", inventory))
    assert ("addresses.nat error", "host2") in summarize_findings(found)


def test_preflight_refuses_too_small_subnet(clean, saw_nothing):
    assert summarize_findings(run_preflight(clean, "--subnet", "10.211.0.0/29")) == [
        ("addresses.room error", "")
    ]
