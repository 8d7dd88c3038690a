"""`trace` between containers that a policy separates."""

from __future__ import annotations

import json

import pytest
from tests.lab import policies, routed, swarms

pytestmark = [pytest.mark.lab, pytest.mark.long]
POLICY = [
    {"to": {"label": "role=db"}, "allow": [{"from": {"name": "web"}, "ports": ["tcp/81", "udp/81"]}]},
    {"from": {"label": "role=db"}, "allow": []},
]


def test_trace_names_policy_rule_that_drops_packet_and_still_detects_network_faults(tmp_path):
    with routed.create_routed_bed(tmp_path, ("28", "26")) as bed:
        routed.serve_outside_names(bed, "host2", ("host1", "host2"))
        policies.deploy_policy(bed, POLICY).ok()
        swarms.run_idle_container(bed, "host1", "web")
        swarms.run_idle_container(bed, "host2", "neighbour")
        swarms.run_idle_container(bed, "host2", "db", "--network overweave --label role=db")
        policies.start_echo_server(bed, "host2", "db")
        assert (
            policies.find_policy_mismatches(
                bed, "host1", "web", [(routed.get_container_address(bed, "host2", "db"), "tcp", 81, True)]
            )
            == []
        )

        def trace(*words):
            ran = bed.fab("trace", *words, "--json", "-")
            found = json.loads(ran.out)
            drops = [
                (p["packet"], p["direction"], p["rules"][0]["number"], p["dropped"]) for p in found["policy"]
            ]
            return ran.status, drops, found["broken"] or found["cause"]

        pings = [("icmp", "ingress", 1, True), ("icmp", "egress", 2, True)]
        print(shown := bed.fab("trace", "web", "db").out)
        assert "it allows tcp/81, udp/81: try that with --port 81" in " ".join(shown.split())
        assert trace("web", "db", "--port", "81", "--capture") == (0, pings, None)
        assert trace("web", "db", "--port", "81/udp") == (0, pings, None)
        assert trace("web", "db", "--port", "82/udp") == (1, [*pings, ("udp/82", "ingress", 1, True)], None)
        assert trace("neighbour", "db", "--port", "81") == (1, [*pings, ("tcp/81", "ingress", 1, True)], None)

        bed.drop("host2", "udp", 8472, "host1")
        status, drops, fault = trace("web", "db", "--port", "81")
        assert (status, bool(fault)) == (1, True)
        assert "tcp/81" not in (packet for packet, *_ in drops)
