"""A tunnel between hosts behind port-forwarding routers, whose LANs have a larger MTU than the path between
them."""

from __future__ import annotations

import pytest
from tests.lab.bed import open_bed
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab.network import forward_port

pytestmark = [pytest.mark.lab, pytest.mark.long]


def count_fragments(bed):
    """How many IP fragments host2 has made."""
    names, values = bed.do("host2", "grep ^Ip: /proc/net/snmp").splitlines()
    return int(values.split()[names.split().index("FragCreates")])


def count_proof_fragments(bed):
    before = count_fragments(bed)
    bed.fab("validate-overlay").ok()
    return count_fragments(bed) - before


def test_wireguard_uses_port_forwarded_router_addresses_and_avoids_fragmentation(tmp_path):
    lab = create_fresh_lab(
        f"pf{SLOT}", hosts=2, subnet=f"10.99.{170 + SLOT}.0/24", engines=["28"], behind_nat=2
    )
    with open_bed(lab, tmp_path) as bed:
        for number in (1, 2):
            forward_port(lab.spec, number, "udp", 51820)
            bed.machine(
                "ip", "-netns", lab.spec.get_router_namespace(number), "link", "set", "lan", "mtu", "9001"
            )
            bed.do(f"host{number}", "ip link set eth0 mtu 9001")
        assert "2 of 2 directed pairs green" in bed.deploy("--encrypt").ok().out
        assert f"Endpoint = {lab.hosts[1].address}:51820" in bed.do(
            "host1", "cat /etc/overweave/tunnel/peers.conf"
        )
        assert bed.do("host2", "cat /sys/class/net/overweave0/mtu") == "1420\n"
        assert count_proof_fragments(bed) == 0
        assert bed.deploy().out == NOTHING_TO_DO

        bed.deploy("--replace-network", "--mtu", "9001").ok()
        assert count_proof_fragments(bed) > 0
        output = " ".join(bed.fab("preflight").ok().out.split())
        assert "the tunnel has the MTU 8921, and 1420 fit" in output
        assert "--replace-network --mtu 1500" in output
