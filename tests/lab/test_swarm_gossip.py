"""Deployments on a swarm whose engines lose gossip messages, as happens in large or busy fleets."""

from __future__ import annotations

import shlex

import pytest
from tests.lab import swarms
from tests.lab.bed import open_bed
from tests.lab.marks import CURRENT
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]
# From the deployment's first change on, so that preflight sees no rule.
DROP_UNTIL_JOINED = """\
until [ -d /var/lib/overweave/undo ]; do sleep 0.05; done
iptables -I {rule} -j DROP
until (: < /dev/tcp/{peer}/7946) 2> /dev/null; do sleep 0.1; done
sleep {seconds}
iptables -D {rule} -j DROP
"""
# Only data is dropped, so preflight can still connect.
DROP_UNTIL_SYNC_TIMES_OUT = """\
rule='INPUT -p tcp --dport 7946 --tcp-flags PSH PSH -j DROP'
iptables -I $rule
systemd-run --quiet sh -c "until journalctl -u docker | grep -q 'Bulk sync.*timed out'; do sleep 0.1; done
iptables -D $rule"
"""
GOSSIP_RETRANSMIT_SECONDS = 3
"""Engines retransmit a gossip message for less than this."""


def test_deploy_succeeds_when_a_swarm_node_misses_the_gossip_that_another_joined(tmp_path):
    net = f"10.94.{100 + SLOT}"
    with open_bed(
        create_fresh_lab(f"g{SLOT}", hosts=5, subnet=f"{net}.0/24", engines=[CURRENT]), tmp_path
    ) as bed:
        deaf = DROP_UNTIL_JOINED.format(
            rule="INPUT -p udp --dport 7946", peer=f"{net}.15", seconds=GOSSIP_RETRANSMIT_SECONDS
        )
        late = DROP_UNTIL_JOINED.format(rule="OUTPUT -p tcp --dport 2377", peer=f"{net}.14", seconds=0)
        for name, script in (("host4", deaf), ("host5", late)):
            bed.do(name, f"systemd-run --quiet bash -c {shlex.quote(script)}")
        ran = bed.deploy().ok()
        assert "20 of 20 directed pairs green" in ran.out
        assert "attaching to network failed" not in bed.do("host5", "journalctl -u docker")


def test_deploy_starts_anchor_whose_engine_hangs_while_joining_the_network(tmp_path):
    with swarms.create_swarm_bed("20.10-consul", tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        bed.do("host1", "docker rm -f overweave-anchor-overweave-host1")
        wait_for(
            lambda: "lb-overweave" not in bed.do("host1", "docker network inspect overweave"),
            30,
            "host1 to leave",
        )
        bed.do("host1", DROP_UNTIL_SYNC_TIMES_OUT)
        assert "2 of 2 directed pairs green" in bed.deploy().ok().out
        assert "attaching to network failed" in bed.do("host1", "journalctl -u docker")
