"""A tunnel between hosts whose routers forward its port, with larger packets inside than between them."""

from __future__ import annotations

import pytest
from tests.lab.bed import NOTHING_TO_DO, SLOT, bed_of, fresh

from overweave.lab.network import forward_port

pytestmark = [pytest.mark.lab, pytest.mark.long]


def fragments(bed):
    """How many IP fragments host2 has made."""
    names, values = bed.do("host2", "grep ^Ip: /proc/net/snmp").splitlines()
    return int(values.split()[names.split().index("FragCreates")])


def fragments_of_a_proof(bed):
    before = fragments(bed)
    bed.fab("validate-overlay").ok()
    return fragments(bed) - before


def test_endpoints_stay_and_packets_fit_the_path(tmp_path):
    lab = fresh(f"pf{SLOT}", hosts=2, subnet=f"10.99.{170 + SLOT}.0/24", engines=["28"], behind_nat=2)
    with bed_of(lab, tmp_path) as bed:
        for number in (1, 2):
            forward_port(lab.spec, number, "udp", 51820)
            bed.machine("ip", "-netns", lab.spec.router(number), "link", "set", "lan", "mtu", "9001")
            bed.do(f"host{number}", "ip link set eth0 mtu 9001")
        assert "2 of 2 directed pairs green" in bed.deploy("--encrypt").ok().out
        assert f"Endpoint = {lab.hosts[1].address}:51820" in bed.do(
            "host1", "cat /etc/overweave/tunnel/peers.conf"
        )
        assert bed.do("host2", "cat /sys/class/net/overweave0/mtu") == "1420\n"
        assert fragments_of_a_proof(bed) == 0
        assert bed.deploy().out == NOTHING_TO_DO

        bed.deploy("--replace-network", "--mtu", "9001").ok()
        assert fragments_of_a_proof(bed) > 0
        said = " ".join(bed.fab("preflight").ok().out.split())
        assert "the tunnel has the MTU 8921, and 1420 fit" in said
        assert "--replace-network --mtu 1500" in said
