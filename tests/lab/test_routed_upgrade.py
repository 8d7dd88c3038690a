"""Today's code takes over a released routed fleet, with a policy and monitors, while its containers work."""

from __future__ import annotations

import json

import pytest
from tests.lab import routed, swarms
from tests.lab.bed import GREEN, NOTHING_TO_DO, differences
from tests.lab.policies import serve, wrong
from tests.lab.requests_by_name import requesting
from tests.lab.routed import address, look_up, resolves
from tests.lab.test_released import code_of, running

pytestmark = pytest.mark.lab
RELEASE = "04c54b29"
FLEET = ("host1", "host2", "host3")
THREE = ("-H", ",".join(FLEET))
JOURNAL = "journalctl --unit overweave-routed --output short-precise --lines 30"
POLICY = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]


def test_a_routed_fleet_is_taken_over_without_a_failed_request_or_a_restart(tmp_path, tmp_path_factory):
    former = code_of(RELEASE, tmp_path_factory.mktemp("release"))
    with routed.hosts(tmp_path, (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        pristine, kernels = bed.state(), routed.kernels(bed, FLEET)
        bed.write(bed.inventory.name, bed.wanted() | {"policy": POLICY})
        assert GREEN in bed.deploy("--monitor", *THREE, **former).ok().out
        for host in FLEET:
            swarms.run(bed, host, f"db-{host}", f"--network overweave --label role=db --hostname {host}.db")
            swarms.run(bed, host, f"web-{host}", "--network overweave --label role=web")
            serve(bed, host, f"db-{host}")
        databases = {host: address(bed, host, f"db-{host}") for host in FLEET}
        for host in FLEET:
            for other, found in databases.items():
                resolves(bed, host, f"db-{other}", [found])
        before = running(bed)

        targets = (*(f"db-{host}:81" for host in FLEET), "example.org")
        with requesting(bed, {f"web-{host}": host for host in FLEET}, *targets) as clients:
            assert GREEN in bed.deploy("--monitor", *THREE).ok().out
            failures = clients.list_failures()
            assert not failures, "\n".join((*failures, *(bed.do(host, JOURNAL) for host in FLEET)))

        assert running(bed) == before
        assert bed.deploy("--monitor", *THREE).ok().out == NOTHING_TO_DO
        assert look_up(bed, "host1", "host2.db", container="web-host1") == [[databases["host2"]]]
        assert wrong(bed, "host1", "web-host1", [(databases["host2"], "tcp", 82, False)]) == []
        assert json.loads(bed.fab("check", "--json", "-", *THREE).ok().out)["healthy"]

        for host in FLEET:
            bed.do(host, f"docker rm -f db-{host} web-{host}")
        bed.fab("destroy-overlay", "--yes", *THREE).ok()
        assert differences(pristine, bed.state()) == []
        assert routed.kernels(bed, FLEET) == kernels
