"""Today's code takes over a released routed fleet, with a policy and monitors, while its containers work."""

from __future__ import annotations

import json
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from tests.lab import routed, swarms
from tests.lab.bed import COMMAND_TIMEOUT_SECONDS
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.policies import find_policy_mismatches, start_echo_server
from tests.lab.requests_by_name import run_request_clients
from tests.lab.routed import get_container_address, resolve_names, wait_for_records
from tests.lab.test_lock import read_until, start_and_await_line
from tests.lab.test_released import extract_release, snapshot_running_state

pytestmark = pytest.mark.lab
RELEASE = "04c54b29"
FLEET = ("host1", "host2", "host3")
FLEET_ARGS = ("-H", ",".join(FLEET))
JOURNAL = "journalctl --unit overweave-routed --output short-precise --lines 30"
POLICY = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]


@contextmanager
def give_cpu_priority(lab):
    """Let a lab's hosts run ahead of this machine's other work, with control groups of version 1 or 2."""
    with ExitStack() as stack:
        for file in (
            Path(group, name) for group in lab.spec.cgroups for name in ("cpu.shares", "cpu.weight")
        ):
            if file.exists():
                weight = file.read_text()
                stack.callback(file.write_text, weight)
                file.write_text(str(int(weight) * 20))
        yield


def upgrade_fleet(bed):
    """Deploy today's code, and give the hosts the CPU while their agents restart.

    Queries reach the released agent through Docker's resolver, which waits for only 4 s. Beside other labs,
    a host can get less than a tenth of a core, and its agent then needs longer than that to restart.
    """
    words = ("deploy-overlay", "--yes", "--monitor", *FLEET_ARGS)
    with start_and_await_line(bed, "s  host1     update overweave-routed.service", *words) as process:
        with give_cpu_priority(bed.lab):
            for _ in FLEET:
                read_until(process, "enforce a policy")
        out, err = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
    assert process.returncode == 0, err
    assert ALL_PAIRS_GREEN in out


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
            upgrade_fleet(bed)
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
