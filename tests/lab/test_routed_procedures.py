"""Changes of a routed fleet whose containers run: encryption, new keys, a host that is down, a new network,
and the move from a swarm. Each ends with a restart of the containers and a reboot."""

from __future__ import annotations

import json
import os
import re
import signal

import pytest
from tests.lab import drill, policies, routed, swarms
from tests.lab.counter import run_counter
from tests.lab.marks import CURRENT
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.remedies import await_metric, fix_as_printed, list_errors, read_check
from tests.lab.routed import can_ping, get_container_address
from tests.lab.test_tunnel_move import NO_CLEARTEXT_PATTERN, assert_no_lost_writes

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
RESTART_ALWAYS_OPTIONS = "--network overweave --restart always"
FLEET_ARGS = ("-H", "host1,host2,host3")
HEALTHY_METRIC = r"healthy\S* 1"
OPEN_TO_ALL = [{"to": {"name": "counter"}, "allow": [{"from": {}, "ports": ["6379/tcp", "icmp"]}]}]
# Its label is new to the policy, so a host that misses the change does not announce it.
REVOKING_POLICY = [*OPEN_TO_ALL, {"from": {"label": "role=old"}, "allow": []}]


def read_keys(bed, host):
    return set(bed.do(host, "cd /var/lib/overweave; grep -h . routed/key* monitor/key*").split())


def test_encryption_key_rotation_and_revocation_with_host_down_lose_no_write(tmp_path):
    with routed.create_routed_bed(tmp_path, [CURRENT] * 4) as bed:
        policies.deploy_policy(bed, OPEN_TO_ALL, "--monitor", *FLEET_ARGS).ok()
        for host in ("host2", "host3"):
            swarms.run_idle_container(bed, host, "old", f"{RESTART_ALWAYS_OPTIONS} --label role=old")
        swarms.run_idle_container(bed, "host3", "kept", RESTART_ALWAYS_OPTIONS)
        with run_counter(bed, "host1", ["host2"]) as counter:
            assert can_ping(bed, "host3", "counter", "old")
            with assert_no_lost_writes(counter, "into the tunnel"):
                assert re.search(
                    NO_CLEARTEXT_PATTERN, bed.deploy("--encrypt", "--batch", "2", *FLEET_ARGS).ok().out
                )

            old = read_keys(bed, "host1")
            assert "name all" in bed.fab("runbook.rotate-secrets", "-H", "host1,host2").said
            with assert_no_lost_writes(counter, "new keys"):
                bed.fab("runbook.rotate-secrets", *FLEET_ARGS).ok()
            new = read_keys(bed, "host1")
            assert (len(new), new & old, read_keys(bed, "host3")) == (2, set(), new)
            assert bed.deploy(*FLEET_ARGS).ok().out == NOTHING_TO_DO
            await_metric(bed, "host1", HEALTHY_METRIC)

            assert can_ping(bed, "host3", target := get_container_address(bed, "host2", "old"), "kept")
            bed.do("host3", "systemctl stop overweave-tunnel")
            assert not can_ping(bed, "host3", target, "kept")

            drill.power_off_hosts([bed.lab.host("host3")])
            assert (
                "--skip-unreachable" in policies.deploy_policy(bed, REVOKING_POLICY, "-H", "host1,host2").said
            )
            with assert_no_lost_writes(counter, "a revocation without host3"):
                ran = bed.deploy("--skip-unreachable", "--json", "-", *FLEET_ARGS).ok()
            assert [entry["host"] for entry in json.loads(ran.out)["not_asked"]] == ["host3"]
            assert "- role=old -> anybody all ports" in ran.err
            assert not can_ping(bed, "host2", "counter", "old")
            assert ALL_PAIRS_GREEN in bed.fab("add-host", "host4", "--skip-unreachable", "--yes").ok().out

            drill.power_on_hosts([bed.lab.host("host3")])
            wait_for(lambda: can_ping(bed, "host3", "counter", "kept"), 90, "host3 to be back")
            assert not can_ping(bed, "host3", "counter", "old")
            # Without a policy in the inventory, the newer one must win.
            bed.write(
                bed.inventory.name, {key: value for key, value in bed.wanted().items() if key != "policy"}
            )
            report = read_check(bed)
            assert {entry["host"] for entry in list_errors(report) if "outdated" in entry["seen"]} == {
                "host3"
            }
            bed.deploy().ok()
            assert not can_ping(bed, "host3", "kept", "old")

            with assert_no_lost_writes(counter, "out of the tunnel"):
                bed.fab("leave-tunnel", "--yes", "--batch", "100%").ok()
            drill.restart_and_reboot(bed, "host2")


def test_more_permissive_policy_needs_confirmation_and_malformed_label_is_refused(tmp_path):
    def write_policy(label, *allow):
        bed.write(
            bed.inventory.name, bed.wanted() | {"policy": [{"to": {"label": label}, "allow": [*allow]}]}
        )

    api, port = {"from": {"label": "role=api"}}, {"ports": ["tcp/80"]}
    with routed.create_routed_bed(tmp_path, [CURRENT] * 2) as bed:
        write_policy("role=db", api | port)
        bed.deploy().ok()
        swarms.run_idle_container(
            bed, "host1", "db", f"{RESTART_ALWAYS_OPTIONS} --label role=db --label env=prod"
        )

        write_policy("role=db,env=prod", api | port)
        refused = bed.deploy()
        assert (refused.status, "write {label: [role=db, env=prod]}" in refused.said) == (4, True)
        write_policy("role=cache", api | port)
        assert "lose all protection: db on host1" in bed.deploy("--dry-run").ok().out

        write_policy("role=db", api, port)
        keyboard, terminal = os.openpty()
        with open(keyboard, "wb", 0) as typed, open(terminal, "rb") as stdin:
            typed.write(b"n\n")
            declined = bed.fab("deploy-overlay", stdin=stdin)
        assert "+ anybody -> role=db tcp/80" in declined.out
        assert "not confirmed: nothing was changed" in declined.err
        assert "warning: The policy allows more than before" in bed.fab("deploy-overlay").ok().err
        assert len(set(re.findall(r"digest (\w{12})", bed.fab("audit", "--json", "-").ok().out))) == 2
        assert "label role=api matches no container" in bed.fab("check").ok().out


def test_disabling_encryption_and_replacing_network_keep_containers_and_aliases(tmp_path):
    with routed.create_routed_bed(tmp_path) as bed:
        bed.deploy("--encrypt").ok()
        for number, host in enumerate(bed.hosts, 1):
            swarms.run_idle_container(
                bed, host.name, "app", f"{RESTART_ALWAYS_OPTIONS} --network-alias app{number} -p 8080:80"
            )
            swarms.run_idle_container(bed, host.name, "job", "--network overweave --network-alias batch")
            bed.do(host.name, "docker stop job")
        swarms.run_idle_container(bed, "host2", "fixed", f"{RESTART_ALWAYS_OPTIONS} --ip 10.211.2.4")

        def assert_aliases_work():
            for host in bed.hosts:
                calls = [(bed, host.name, name, "app") for name in ("app1", "app2", "app3", "10.211.2.4")]
                wait_for(lambda calls=calls: all(can_ping(*call) for call in calls), 30, "all aliases")

        assert ALL_PAIRS_GREEN in bed.fab("leave-tunnel", "--yes").ok().out
        assert "overweave0" not in bed.do("host1", "ip link")
        assert bed.deploy().ok().out == NOTHING_TO_DO

        replacing = ("--ipv6", "--replace-network")
        assert "lose their connections" in bed.fab("deploy-overlay", *replacing).said
        assert "has the fixed address" in bed.deploy(*replacing, "--subnet", "10.212.0.0/16").said
        bed.broken_off("connect app to overweave again", signal.SIGINT, "deploy-overlay", "--yes", *replacing)
        assert get_container_address(bed, "host3", "app", "GlobalIPv6Address") == ""
        assert_aliases_work()

        assert ALL_PAIRS_GREEN in bed.deploy(*replacing).ok().out
        assert get_container_address(bed, "host3", "app", "GlobalIPv6Address")
        assert_aliases_work()
        for host in bed.hosts:
            assert "8080" in bed.do(host.name, "docker start job; docker port app")
        drill.restart_and_reboot(bed, "host2")
        assert can_ping(bed, "host2", "batch", "app")


def test_containers_migrate_from_swarm_to_routed_network(tmp_path):
    with swarms.create_swarm_bed(CURRENT, tmp_path) as bed:
        list_leftovers = "docker images -q; find /etc /var/lib -name '*overweave*'"
        before = bed.do("host1", list_leftovers)
        bed.deploy().ok()
        assert "is an overlay, and keeps its backend" in bed.deploy("--backend", "routed").said
        refused = bed.deploy("--ipv6")
        assert (refused.status, "--backend routed" in refused.said) == (4, True)
        new = ("--network", "new", "--subnet", "10.212.0.0/16")
        assert "6 of 6 directed pairs green on new" in bed.deploy("--backend", "routed", *new).ok().out
        assert "is routed" in bed.fab("destroy-overlay", "--yes", "--network", "new").said
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "auto"})
        for host in ("host1", "host2"):
            swarms.run_idle_container(bed, host, f"app-{host}", RESTART_ALWAYS_OPTIONS)
            bed.do(host, f"docker network connect new app-{host}")
        # One is created again, as the manual says. The other is only disconnected.
        bed.do("host1", "docker rm -f app-host1")
        swarms.run_idle_container(bed, "host1", "app-host1", "--network new --restart always")
        assert can_ping(bed, "host1", "app-host2", "app-host1")
        bed.do("host2", "docker network disconnect overweave app-host2")
        warned = " ".join(bed.fab("destroy-overlay", "--yes").ok().out.split())
        assert re.search("can't start again without it.*: app-host2 on host2[.]", warned)
        assert bed.do("host1", "docker info -f '{{.Swarm.LocalNodeState}}'").strip() == "inactive"

        assert "new 10.212.0.0/16 (routed)" in bed.fab("status").ok().out
        assert "nothing to do" in bed.fab("destroy-overlay", "--yes").ok().out
        assert bed.deploy("--dry-run").ok().out == "nothing to do\n"
        report = read_check(bed)
        assert [(error["check"], error["host"]) for error in list_errors(report)] == [
            ("containers.mode", "host2")
        ]
        fix_as_printed(bed, report)
        drill.restart_and_reboot(bed, "host2")
        for host in ("host1", "host2"):
            bed.do(host, f"docker rm -f app-{host}")
        bed.fab("destroy-overlay", "--yes", "--network", "new").ok()
        assert bed.do("host1", list_leftovers) == before
