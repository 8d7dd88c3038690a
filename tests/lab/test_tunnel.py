"""An overlay in an encrypted tunnel, from its deployment to its end."""

from __future__ import annotations

import re
import time

import pytest
from tests.kernel.test_proof_watch import SEND, make_vxlan_packet
from tests.lab import drill
from tests.lab.bed import open_bed
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import CURRENT, on_both
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import NET, SLOT, create_fresh_lab

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab


def list_installed_packages(bed):
    return {host.name: bed.do(host.name, "dpkg-query -W -f '${Package} ${Version}\\n'") for host in bed.hosts}


NO_CLEARTEXT_PATTERN = r"(?m)^clear: 0 packets, [1-9]\d* encrypted \(WireGuard\)$"
VNI = 9
LIST_GUARD_RULES = "nft list table inet overweave 2> /dev/null || :"
SLOW_PROGRAM = "/usr/local/bin/wireguard-go"
# On a busy host, time passes between wireguard-go's bind and listen. It ends if its socket is gone by then.
SLOW_START = """\
#!/usr/bin/perl
use IO::Socket::UNIX;
my $path = "/var/run/wireguard/overweave0.sock";
mkdir "/var/run/wireguard";
my $socket = IO::Socket::UNIX->new(Local => $path) or die;
sleep 1;
unlink $path or die "its socket is gone";
exec "/usr/bin/wireguard-go", @ARGV;
"""


def send_outside_vxlan_frame(bed):
    """Send host2 a VXLAN frame from this machine, which is on the hosts' LAN but not in their fleet."""
    bed.machine("python3", "-c", SEND, f"{NET}.12", "4789", "0", make_vxlan_packet(VNI))


def count_received_frames(bed):
    return int(bed.do("host2", f"cat /sys/class/net/vx{VNI}/statistics/rx_packets"))


def count_dropped_packets(bed):
    """Return how many UDP packets the guard of host2 has dropped, or None if its rules are missing."""
    rules = re.search(r"udp dport .* counter packets (\d+) ", bed.do("host2", LIST_GUARD_RULES))
    return int(rules[1]) if rules else None


def assert_outside_vxlan_dropped(bed):
    """Assert that the guard drops outside frames, also after an nftables flush, and that they arrive without
    it."""
    bed.do("host2", f"ip link add vx{VNI} type vxlan id {VNI} dstport 4789; ip link set vx{VNI} up")
    for reload in ("true", "systemctl restart nftables"):
        bed.do("host2", reload)
        wait_for(lambda: count_dropped_packets(bed) is not None, 5, f"there are rules after `{reload}`")
        before = count_dropped_packets(bed)
        send_outside_vxlan_frame(bed)
        wait_for(lambda before=before: count_dropped_packets(bed) > before, 5, "the frame is dropped")
    assert count_received_frames(bed) == 0
    bed.do("host2", "sh /etc/overweave/tunnel/guard.sh down")
    send_outside_vxlan_frame(bed)
    wait_for(lambda: count_received_frames(bed) == 1, 5, "the frame arrives without the rules")


@on_both
def test_encrypted_overlay_survives_reboot_and_is_fully_removed(bed):
    bed.make_clean()
    before, installed = bed.state(), list_installed_packages(bed)
    ran = bed.deploy("--encrypt", "--timeline", str(bed.folder / "time.svg")).ok()
    assert (bed.folder / "time.svg").read_text().count("<title>install the encrypted tunnel") == 3
    assert ALL_PAIRS_GREEN in ran.out
    assert "connect the tunnels of 3 hosts" in ran.out
    assert re.search(NO_CLEARTEXT_PATTERN, ran.out)
    sizes = bed.do("host2", "docker exec overweave-anchor-overweave-host2 ip -o link")
    assert re.findall(r"eth\d.* mtu (\d+)", sizes) == ["1370", "1420"], "the overlay, and docker_gwbridge"
    for host in bed.hosts:
        shown = bed.do(host.name, "wg show overweave0 latest-handshakes")
        assert len([line for line in shown.splitlines() if not line.endswith("\t0")]) == 2
    assert bed.deploy().out == NOTHING_TO_DO, "what is encrypted stays so"
    assert_outside_vxlan_dropped(bed)
    bed.do("host2", f"cat > {SLOW_PROGRAM} <<'END'\n{SLOW_START}END\nchmod +x {SLOW_PROGRAM}")
    try:
        drill.power_off_hosts(bed.hosts, hard=False)
        drill.power_on_hosts(bed.hosts)
        bed.prove(ALL_PAIRS_GREEN)
    finally:
        bed.do("host2", f"rm {SLOW_PROGRAM}")
    assert count_dropped_packets(bed) is not None, "the ports are closed at every boot"
    bed.fab("destroy-overlay", "--yes").ok()
    assert diff_persistent_state(before, bed.state()) == []
    assert list_installed_packages(bed) == installed
    assert bed.do("host2", LIST_GUARD_RULES) == ""


@pytest.mark.long
def test_hosts_behind_nat_connect_through_relay(tmp_path):
    lab = create_fresh_lab(
        f"w{SLOT}", hosts=3, subnet=f"10.99.{70 + SLOT}.0/24", engines=[CURRENT], behind_nat=2
    )
    with open_bed(lab, tmp_path) as bed:
        ran = bed.deploy("--encrypt").ok()
        assert "host2 and host3 go through host1" in ran.out
        assert ALL_PAIRS_GREEN in ran.out
        assert re.search(NO_CLEARTEXT_PATTERN, ran.out)
        assert bed.deploy().out == NOTHING_TO_DO
        ends = (f"overweave-anchor-overweave-host{number}" for number in (2, 3))
        assert "through host1" in bed.fab("trace", *ends).ok().out


@pytest.mark.long
@pytest.mark.parametrize("engine", ["20.10-consul", "28"])
def test_nat_hosts_survive_certificate_rotation_reboot_and_relay_removal(engine, tmp_path):
    lab = create_fresh_lab(
        f"w{SLOT}", hosts=5, subnet=f"10.99.{70 + SLOT}.0/24", engines=[engine], behind_nat=2
    )
    with open_bed(lab, tmp_path) as bed:
        ran = bed.deploy("--encrypt").ok()
        assert "host4 and host5 go through host1" in ran.out
        assert "20 of 20 directed pairs green" in ran.out
        assert re.search(NO_CLEARTEXT_PATTERN, ran.out)
        assert bed.deploy().out == NOTHING_TO_DO
        bed.fab("rotate-certificates", "--yes").ok()
        drill.power_off_hosts(bed.hosts, hard=False)
        since = time.monotonic()
        drill.power_on_hosts(bed.hosts)
        bed.prove("20 of 20 directed pairs green", 120)
        print(f"green {time.monotonic() - since:.0f} s after all five began to boot")
        assert "host4: without the tunnel, host1" in bed.fab("leave-tunnel", "--yes").said
        ends = (f"overweave-anchor-overweave-host{number}" for number in (4, 5))
        assert "through host1" in bed.fab("trace", *ends).ok().out
        if engine == "28":
            bed.do(
                "host1", "iptables -D FORWARD -i overweave0 -o overweave0 -j ACCEPT; iptables -P FORWARD DROP"
            )
            assert "host1: it relays for other hosts, but" in bed.fab("doctor").out
            bed.fab("repair", "--yes").ok()
            bed.prove("20 of 20 directed pairs green", 120)
            ran = bed.fab("remove-host", "host1", "--yes").ok()
            assert "host4 and host5 go through host2" in ran.out
            assert "12 of 12 directed pairs green" in ran.out
