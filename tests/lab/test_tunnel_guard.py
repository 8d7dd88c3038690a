"""An encrypted overlay sends nothing in clear, whatever happens to its host."""

from __future__ import annotations

import re

import pytest
from tests.lab import drill
from tests.lab.bed import CHECKOUT, open_bed
from tests.lab.host_state import diff_persistent_state
from tests.lab.leaks import (
    FOLDER,
    TUNNEL,
    capture_leaked_packets,
    get_advertised_address,
    get_anchor_address,
    get_anchor_name,
    make_ping_command,
)
from tests.lab.marks import mark_long
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.test_tunnel import NO_CLEARTEXT_PATTERN

from overweave.lab.waiting import wait_for
from overweave.remote.facts.installed.tunnel import GUARD_UNIT

pytestmark = pytest.mark.lab
VERSION_1_FOLDER = "tests/released/tunnel-1"
DEPLOY_SEQUENCES = {"from its start": [("--encrypt",)], "later": [(), ("--encrypt", "--batch", "100%")]}
START_VPN_SCRIPT = """\
umask 077
printf '[Interface]\\nPrivateKey=%s\\nAddress=10.64.0.2/32\\n' $(wg genkey) > /tmp/vpn.conf
printf '[Peer]\\nPublicKey=%s\\nAllowedIPs=0.0.0.0/0\\n' $(wg genkey | wg pubkey) >> /tmp/vpn.conf
wg-quick up /tmp/vpn.conf > /dev/null 2>&1
"""
LIST_GUARD_STATE = (
    "ip rule; ip xfrm policy; { ip route show table all; nft list tables; } | grep -E '4789|overweave' || :"
)


@pytest.fixture(scope="module", params=["later", *mark_long("from its start")])
def encrypted(request, tmp_path_factory):
    lab = create_fresh_lab(f"g{SLOT}", hosts=3, subnet=f"10.99.{130 + SLOT}.0/24", engines=["28"])
    with open_bed(lab, tmp_path_factory.mktemp("guard")) as bed:
        bed.make_clean()
        state_before = bed.do("host2", LIST_GUARD_STATE)
        for args in DEPLOY_SEQUENCES[request.param]:
            bed.deploy(*args).ok()
        yield bed
        bed.fab("destroy-overlay", "--yes").ok()
        assert diff_persistent_state(bed.pristine, bed.state()) == []
        assert bed.do("host2", LIST_GUARD_STATE) == state_before


def test_vxlan_escapes_tunnel_in_cleartext_only_without_leak_protection_rules(encrypted):
    """tests/kernel/test_tunnel_guard.py has the other faults, for each layer of the guard."""
    assert capture_leaked_packets(encrypted) == []
    assert any("VXLAN" in line for line in capture_leaked_packets(encrypted, guarded=False))


@pytest.mark.long
def test_traffic_recovers_after_wg_quick_and_foreign_routing_rules(encrypted):
    reaches, peer = make_ping_command(encrypted), get_advertised_address(encrypted, "host1")
    encrypted.do("host2", f"{START_VPN_SCRIPT}{reaches}; wg-quick down /tmp/vpn.conf")
    # Not a default route: that would take the tunnel's own packets, too.
    encrypted.do("host2", f"ip route add {peer} dev eth0 table 52; ip rule add pref 7 lookup 52")
    encrypted.do("host2", f"{reaches}; ip rule delete pref 7; ip route flush table 52")
    encrypted.do("host2", f"ip route flush table 4789; {reaches}")
    wait_for(lambda: "4789:" in encrypted.do("host2", "ip rule"), 10, "the rules have their priority again")


@pytest.mark.long
def test_doctor_reports_ip_rule_that_outranks_tunnel_routing_with_working_fix(encrypted):
    peer = get_advertised_address(encrypted, "host1")
    encrypted.do("host2", f"ip route add {peer} dev eth0 table 52; ip rule add pref 1 lookup 52")
    output = encrypted.fab("doctor").out
    assert "host2: the rule `1: from all lookup 52`" in output
    remedy = re.search(r"`(ip rule delete .*?)`", output)[1]
    encrypted.do("host2", f"{remedy}; {make_ping_command(encrypted)}; ip route flush table 52")
    encrypted.prove(ALL_PAIRS_GREEN, 180)


@pytest.mark.long
def test_repair_reinstalls_firewall_rules_that_keep_traffic_inside_tunnel(encrypted):
    encrypted.do("host2", f"sh {FOLDER}/guard.sh down; systemctl --quiet disable {GUARD_UNIT}")
    output = encrypted.fab("repair", "--yes").ok().out
    assert "host2: its guard lacks its rules in `nft list table inet overweave`, its policies" in output
    assert "guard" not in output.partition("; now:")[2]


def test_docker_starts_only_after_tunnel_leak_protection_rules_are_loaded(encrypted):
    bed, host = encrypted, encrypted.lab.host("host2")
    bed.do("host2", "printf '#!/bin/sh\\necho nft is broken >&2; exit 1' > /usr/local/sbin/nft")
    bed.do("host2", "chmod +x /usr/local/sbin/nft; systemctl stop docker.socket docker")
    started = host.run(("systemctl", "start", "docker")).ok
    try:
        examined, repaired = bed.fab("doctor"), bed.fab("repair", "--yes")
    finally:
        bed.do("host2", "rm /usr/local/sbin/nft")
    bed.do("host2", f"systemctl --quiet disable {TUNNEL}")
    assert not started
    assert f"{GUARD_UNIT} failed: nft is broken" in examined.out, "and not that the engine hangs"
    assert "nft is broken" in repaired.said, "the script's own error"
    bed.do("host2", f"systemctl stop {TUNNEL} docker.socket docker; sh {FOLDER}/guard.sh down")
    # It may fail: an engine that knows its managers only by their addresses in the tunnel needs that.
    host.run(("sh", "-c", "systemctl reset-failed; systemctl start docker"))
    assert "no_leak" in bed.do("host2", "nft list table inet overweave"), "even without the tunnel's unit"
    bed.do("host2", f"systemctl --quiet enable --now {TUNNEL}")
    drill.power_off_hosts([host], hard=False)
    drill.power_on_hosts([host])
    bed.fab("repair", "--yes")
    bed.prove(ALL_PAIRS_GREEN, 180)


def install_version_1(bed, name):
    """Runs the host's tunnel by the files of their first version, with the same settings and keys."""
    bed.do(
        name, f"systemctl stop {TUNNEL}; systemctl --quiet disable {GUARD_UNIT}; sh {FOLDER}/guard.sh down"
    )
    for path in (CHECKOUT / VERSION_1_FOLDER).iterdir():
        folder = "/etc/systemd/system" if path.suffix == ".service" else FOLDER
        assert bed.lab.host(name).run(("tee", f"{folder}/{path.name}"), stdin=path.read_bytes()).ok
    bed.do(name, f"rm /etc/systemd/system/{GUARD_UNIT}; systemctl daemon-reload; systemctl start {TUNNEL}")


@pytest.mark.long
def test_tunnel_of_first_release_gains_leak_protection_rules_without_packet_loss(encrypted, request):
    bed, task = encrypted, "repair" if "later" in request.node.name else "deploy-overlay"
    install_version_1(bed, "host2")
    bed.do("host2", make_ping_command(bed))
    bed.prove(ALL_PAIRS_GREEN, 180)
    assert "no_leak" not in bed.do("host2", "nft list table inet overweave")
    inside = f"docker exec {get_anchor_name('host2')}"
    bed.do(
        "host2", f"{inside} ping -i 0.05 {get_anchor_address(bed, 'host1')} > /tmp/pings 2>&1 < /dev/null &"
    )
    assert "change the encrypted tunnel" in bed.fab(task, "--yes").ok().out
    bed.do("host2", f"{inside} killall -INT ping; until grep -q transmitted /tmp/pings; do sleep 0.05; done")
    answered = sorted(map(int, re.findall(r"seq=(\d+)", bed.do("host2", "cat /tmp/pings"))))
    assert answered
    assert answered == list(range(len(answered)))
    assert capture_leaked_packets(bed) == []
    # The break may have cut the gossip, and names come back with it.
    assert re.search(NO_CLEARTEXT_PATTERN, bed.prove(ALL_PAIRS_GREEN, 180).out)
    assert "tunnel" not in bed.deploy("--dry-run").ok().out
