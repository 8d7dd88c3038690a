"""`--open-firewall` on hosts whose firewalls let in only ssh."""

from __future__ import annotations

import json
import shlex
from ipaddress import ip_address

import pytest
from tests.lab.bed import open_bed
from tests.lab.marks import on_current
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab import faults
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.installed.openings import (
    ESP,
    FIREWALLD,
    FOLDER,
    IN,
    SCRIPT,
    UFW,
    Openings,
    RuleLocation,
)
from overweave.remote.firewall.rules import Tool
from overweave.remote.steps.firewall import ChangeFirewall

pytestmark = pytest.mark.lab

NFTABLES = """\
table inet filter {
  chain input {
    type filter hook input priority 0; policy drop;
    iif lo accept
    ct state established,related accept
    tcp dport 22 accept
  }
}
"""
IPTABLES = """\
*filter
:INPUT DROP [0:0]
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p tcp -m tcp --dport 22 -j ACCEPT
COMMIT
"""
RESTORE = "iptables -F INPUT; iptables-restore -n /etc/iptables/rules.v4"
UNIT = f"""\
[Unit]
Before=docker.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -c '{RESTORE}'
[Install]
WantedBy=multi-user.target
"""
RELOADS = {
    "host1": "ufw reload",
    "host2": "firewall-cmd --reload",
    "host3": "nft delete table inet filter; nft -f /etc/nftables.conf",
    "host4": "systemctl restart netfilter-persistent",
}
DUMP_FIREWALL_RULES = """\
iptables -S INPUT; iptables -S | grep -i -e ufw-user -e overweave
nft list table inet filter
for its in "" --permanent; do firewall-cmd $its --list-all-zones | grep -e rule -e overweave; done
md5sum /etc/ufw/user*.rules /etc/nftables.conf /etc/iptables/* /etc/firewalld/zones/[pt]*.xml
ls -d /etc/overweave /etc/firewalld/zones/[pt]* /etc/systemd/system/overweave-firewall*
true
"""


def format_write_command(path, text):
    return f"printf %s {shlex.quote(text)} > {path}\n"


def read_firewall_rules(bed, *names):
    names = names or [host.name for host in bed.hosts]
    return {name: bed.lab.host(name).run(("sh", "-c", DUMP_FIREWALL_RULES)).stdout for name in names}


def can_connect(bed, source, target, port=7946, address=None):
    address = address or bed.lab.host(target).address
    return bed.lab.host(source).run(("timeout", "2", "bash", "-c", f": < /dev/tcp/{address}/{port}")).ok


def filter_findings(ran, check):
    return [finding for finding in json.loads(ran.out)["findings"] if finding["check"].startswith(check)]


@on_current
def test_firewall_opens_only_for_fleet_hosts_and_destroy_restores_rules(clean):
    clean.undo.append(lambda: clean.do("host1", f"nft delete table inet filter; rm -rf {FOLDER}"))
    clean.do("host1", f"echo '{NFTABLES}' | nft -f -")
    before, two = read_firewall_rules(clean), ("-H", "host1,host2")

    said = clean.deploy("--open-firewall", *two).ok().out
    assert f"let nftables pass tcp 2377,7946, udp 4789,7946 from {clean.hosts[1].address}\n" in said
    assert "2 of 2 directed pairs green" in said
    assert can_connect(clean, "host2", "host1")
    assert not can_connect(clean, "host3", "host1")
    assert FOLDER not in clean.do("host2", "find /etc/overweave || :")

    clean.fab("destroy-overlay", "--yes", *two).ok()
    assert read_firewall_rules(clean) == before


@pytest.fixture(scope="module")
def four(tmp_path_factory):
    """Yield four hosts, with ufw, firewalld, nftables and iptables restored at boot. The first has a user's
    rule."""
    like = ("ubuntu", "rhel", "debian", "debian")
    lab = create_fresh_lab(f"f{SLOT}", hosts=4, subnet=f"10.98.{190 + SLOT}.0/24", engines=["28"], like=like)
    with open_bed(lab, tmp_path_factory.mktemp("firewalls")) as bed:
        bed.do("host1", f"ufw allow proto udp from {lab.host('host4').address} to any port 4789,7946")
        bed.do(
            "host3", format_write_command("/etc/nftables.conf", NFTABLES) + "systemctl enable --now nftables"
        )
        bed.do(
            "host4",
            "mkdir -p /etc/iptables\n"
            + format_write_command("/etc/iptables/rules.v4", IPTABLES)
            + format_write_command("/etc/systemd/system/netfilter-persistent.service", UNIT)
            + "systemctl enable --now netfilter-persistent",
        )
        yield bed


@pytest.fixture
def closed(four):
    """Yield the four hosts; afterwards, assert that `destroy-overlay` restores each firewall."""
    before = read_firewall_rules(four)
    yield four
    four.mend()
    four.fab("destroy-overlay", "--yes").ok()
    assert read_firewall_rules(four) == before


@pytest.mark.long
def test_firewall_is_untouched_by_preflight_and_restored_if_opening_it_does_not_help(closed):
    before = read_firewall_rules(closed)
    refused = closed.fab("preflight", "--json", "-")
    assert refused.status == 4
    assert {
        f["host"] for f in filter_findings(refused, "firewall.input") if "--open-firewall" in f["fix"]
    } == {*RELOADS}
    passed = closed.fab("preflight", "--open-firewall", "--json", "-").ok()
    assert {finding["host"] for finding in filter_findings(passed, "firewall.open")} == {*RELOADS}
    assert read_firewall_rules(closed) == before

    # No rule of a firewall shows this, as none shows a cloud's security group.
    policy = "src 0.0.0.0/0 dst 0.0.0.0/0 proto tcp dport 7946 dir in"
    closed.do("host3", f"ip xfrm policy add {policy} action block")
    closed.undo.append(lambda: closed.do("host3", f"ip xfrm policy delete {policy}"))
    ran = closed.deploy("--open-firewall")
    assert ran.status == 4
    assert "security group" in ran.err
    assert "changes rolled back on host1, host2, host3, host4" in ran.err
    assert read_firewall_rules(closed) == before


@pytest.mark.long
def test_firewall_rules_follow_host_changes_and_survive_reload_and_reboot(closed):
    bed, three = closed, ("-H", "host1,host2,host3")
    alone = read_firewall_rules(bed, "host4")
    bed.deploy("--open-firewall", *three).ok()
    assert "# overweave" in bed.do("host1", "ufw status")
    assert not any(can_connect(bed, "host4", name) for name in ("host1", "host2", "host3"))
    of_three = read_firewall_rules(bed, "host1", "host2", "host3")

    assert "12 of 12 directed pairs green" in bed.fab("add-host", "host4", "--yes").ok().out
    assert "2377" not in bed.do("host4", "iptables -S")
    assert bed.deploy().ok().out == NOTHING_TO_DO

    for name, reload in RELOADS.items():
        bed.do(name, reload)
    assert all(can_connect(bed, "host1" if name == "host4" else "host4", name) for name in RELOADS)
    assert filter_findings(bed.fab("doctor", "--json", "-"), "firewall.open") == []

    bed.fab("remove-host", "host4", "--yes").ok()
    assert not any(can_connect(bed, "host4", name) for name in ("host1", "host2", "host3"))
    assert read_firewall_rules(bed, "host4") == alone
    assert {
        name: sorted(ruleset.splitlines()) for name, ruleset in read_firewall_rules(bed, *of_three).items()
    } == {name: sorted(ruleset.splitlines()) for name, ruleset in of_three.items()}

    bed.fab("add-host", "host4", "--yes").ok()
    for act in (lambda host: faults.power_off(host, hard=False), faults.power_on):
        for host in bed.hosts:
            act(host)
    bed.prove("12 of 12 directed pairs green", seconds=180)
    assert filter_findings(bed.fab("doctor", "--json", "-"), "firewall") == []


@pytest.mark.long
def test_firewall_rules_are_repaired_and_adapt_to_enabling_monitors_or_encryption(closed):
    bed = closed
    bed.deploy("--open-firewall").ok()
    bed.do("host4", "iptables -D INPUT -j OVERWEAVE-INPUT")
    bed.do("host3", "sed -i /overweave/d /etc/nftables.conf")
    bed.do("host2", "firewall-cmd --permanent --load-zone-defaults=public")
    bed.do("host1", "ufw --force delete 1")
    found = filter_findings(bed.fab("doctor", "--json", "-"), "firewall")
    assert {f["host"]: f["severity"] for f in found if "repair" in f["fix"]} == {
        "host1": "error",
        "host2": "warning",
        "host3": "warning",
        "host4": "error",
    }
    bed.fab("repair", "--yes").ok()
    assert filter_findings(bed.fab("doctor", "--json", "-"), "firewall") == []

    bed.deploy("--monitor").ok()
    assert all(can_connect(bed, "host1" if name == "host4" else "host4", name, 9790) for name in RELOADS)

    bed.deploy("--encrypt").ok()
    for name in RELOADS:
        record = json.loads(bed.do(name, f"cat {FOLDER}/record.json"))
        assert record["ports"] == [["udp", 51820]]
    assert bed.deploy().ok().out == NOTHING_TO_DO

    bed.fab("leave-tunnel", "--yes").ok()
    assert not any(
        "51820" in ruleset or "overweave0" in ruleset for ruleset in read_firewall_rules(bed).values()
    )
    assert bed.deploy().ok().out == NOTHING_TO_DO


PLACES = {
    "host1": (RuleLocation(UFW, "ip"), RuleLocation(UFW, "ip6")),
    "host2": (RuleLocation(FIREWALLD, table="public"),),
    "host3": (RuleLocation(Tool.NFT, "inet", "filter", "input", "/etc/nftables.conf"),),
    "host4": (
        RuleLocation(Tool.IPTABLES_NFT, "ip", "filter", "INPUT", "/etc/iptables/rules.v4"),
        RuleLocation(Tool.IPTABLES_NFT, "ip6", "filter", "INPUT"),
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("name", PLACES)
def test_writing_and_removing_rules_for_many_peers_is_idempotent(four, name):
    def change(former, wanted):
        step = ChangeFirewall(name, "", former, wanted).change()
        result = four.lab.host(name).run(step.words, stdin=step.stdin_bytes(), timeout=900)
        assert result.ok, result.output

    # A running firewalld takes its rules one by one.
    numbers = range(0, 200, 10 if name == "host2" else 1)
    peers = [*(f"10.77.{number}.7" for number in numbers), "fd00:77::1", "fd00:77::5"]
    ports = frozenset({Port("tcp", 2377), Port("tcp", 7946), Port("udp", 4789), ESP})
    places = frozenset((place, IN) for place in PLACES[name])
    wanted, before = (
        Openings(places, frozenset(map(ip_address, peers)), ports),
        read_firewall_rules(four, name),
    )
    for former in (Openings(), wanted):
        change(former, wanted)
        assert four.do(name, f"sh {SCRIPT} check") == ""
    # ufw writes its file anew from what it has understood of it.
    four.do(name, "ufw allow 81/tcp; ufw delete allow 81/tcp" if name == "host1" else RELOADS[name])
    assert four.do(name, f"sh {SCRIPT} check") == ""
    ruleset = four.do(name, "nft list ruleset")
    assert "10.77.190.7" in ruleset
    assert "fd00:77::5" in ruleset
    for _ in range(2):
        change(wanted, Openings())
        assert read_firewall_rules(four, name) == before
