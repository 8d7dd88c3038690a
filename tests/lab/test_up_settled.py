"""What `up` does and leaves out on a fleet whose networks are unchanged and proven."""

from __future__ import annotations

import json

import pytest
from benchmarks.round_trips import MAX_ROUND_TRIPS, run_lockstep
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab import faults

pytestmark = pytest.mark.lab

SHOP = (
    SERVER
    + """\
services:
  db: {<<: *server, command: httpd -f, volumes: ["data:/data"]}
  api: {<<: *server, command: httpd -f}
  web: {<<: *server, volumes: ["./www:/www:ro"], environment: [VERSION]}
volumes: {data: }
"""
)


def count_round_trips(shop):
    with run_lockstep() as relay:
        (config := shop.bed.folder / "lockstep").write_text(relay.ssh_config)
        shop.up("-S", str(config), "-i", shop.bed.wanted()["ssh"]["key"]).ok()
    return relay.rounds


@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_settled_fleet_is_asked_little_until_a_probe_fails(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Project(bed, "shop")
        shop.write({"compose.yaml": SHOP, ".env": "VERSION=1\n", "www/index.html": "one"})
        assert "preflight" in shop.up(f"--backend={backend}", *shop.place(db=3, api=12)).ok().err
        idle = shop.up().ok()
        assert "preflight" not in idle.err
        assert "shop: unchanged: db, api, web" in idle.out
        # A slow answer adds a round, and nothing takes one away.
        assert any(count_round_trips(shop) <= MAX_ROUND_TRIPS for _ in range(3))

        shop.write({".env": "VERSION=2\n"})
        report = json.loads(shop.up("--json").ok().out)
        assert report["outcomes"] == {"shop": {"updated": ["web"], "unchanged": ["db", "api"]}}

        shop.on(1, "touch -r www/index.html /tmp/time; printf two > www/index.html; touch -r /tmp/time www/*")
        assert "--replace-files" in shop.up().ok().out

        faults.drop_port(bed.hosts[2], "udp", 8472 if backend == "routed" else 4789)
        failed = shop.up("--json")
        assert "firewall.input" in [
            finding["check"] for finding in json.loads(failed.out)["check"]["findings"]
        ]
