"""Today's code takes over a released routed fleet, with a policy and monitors, while its containers work."""

from __future__ import annotations

import json

import pytest
from tests.lab import routed, swarms
from tests.lab.bed import ALL_PAIRS_GREEN, NOTHING_TO_DO, diff_persistent_state
from tests.lab.policies import find_policy_mismatches, start_echo_server
from tests.lab.requests_by_name import run_request_clients
from tests.lab.routed import get_container_address, resolve_names, wait_for_records
from tests.lab.test_released import extract_release, snapshot_running_state

pytestmark = pytest.mark.lab
RELEASE = "04c54b29"
FLEET = ("host1", "host2", "host3")
FLEET_ARGS = ("-H", ",".join(FLEET))
JOURNAL = "journalctl --unit overweave-routed --output short-precise --lines 30"
POLICY = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]


def test_upgrade_from_release_fails_no_request_and_restarts_no_container(tmp_path, tmp_path_factory):
    former = extract_release(RELEASE, tmp_path_factory.mktemp("release"))
    with routed.create_routed_bed(tmp_path, (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        pristine, kernels = bed.state(), routed.read_kernel_states(bed, FLEET)
        bed.write(bed.inventory.name, bed.wanted() | {"policy": POLICY})
        assert ALL_PAIRS_GREEN in bed.deploy("--monitor", *FLEET_ARGS, **former).ok().out
        for host in FLEET:
            swarms.run_idle_container(
                bed, host, f"db-{host}", f"--network overweave --label role=db --hostname {host}.db"
            )
            swarms.run_idle_container(bed, host, f"web-{host}", "--network overweave --label role=web")
            start_echo_server(bed, host, f"db-{host}")
        databases = {host: get_container_address(bed, host, f"db-{host}") for host in FLEET}
        for host in FLEET:
            for other, found in databases.items():
                wait_for_records(bed, host, f"db-{other}", [found])
        before = snapshot_running_state(bed)

        targets = (*(f"db-{host}:81" for host in FLEET), "example.org")
        with run_request_clients(bed, {f"web-{host}": host for host in FLEET}, *targets) as clients:
            assert ALL_PAIRS_GREEN in bed.deploy("--monitor", *FLEET_ARGS).ok().out
            failures = clients.list_failures()
            assert not failures, "\n".join((*failures, *(bed.do(host, JOURNAL) for host in FLEET)))

        assert snapshot_running_state(bed) == before
        assert bed.deploy("--monitor", *FLEET_ARGS).ok().out == NOTHING_TO_DO
        assert resolve_names(bed, "host1", "host2.db", container="web-host1") == [[databases["host2"]]]
        assert (
            find_policy_mismatches(bed, "host1", "web-host1", [(databases["host2"], "tcp", 82, False)]) == []
        )
        assert json.loads(bed.fab("check", "--json", "-", *FLEET_ARGS).ok().out)["healthy"]

        for host in FLEET:
            bed.do(host, f"docker rm -f db-{host} web-{host}")
        bed.fab("destroy-overlay", "--yes", *FLEET_ARGS).ok()
        assert diff_persistent_state(pristine, bed.state()) == []
        assert routed.read_kernel_states(bed, FLEET) == kernels
