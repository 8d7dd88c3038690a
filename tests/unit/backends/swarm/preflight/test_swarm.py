"""Preflight findings that rule out a swarm. tests/golden checks that they stop a deployment."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import init_foreign_swarm, make_deployed_site

from overweave.backends.swarm.preflight.swarm import (
    check_engine_support,
    check_membership,
    check_network_name,
    check_settings_supported,
    check_stack_names,
)
from overweave.checks.preflight import checks as everything
from overweave.core.declared_networks import COMPOSE_LABEL, DECLARED_NETWORK_LABEL, STACK_LABEL
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Severity
from overweave.core.names import SWARM_NAME_RULE
from overweave.network.required_ports import list_required_ports, plan_port_listeners
from overweave.remote.facts.swarm.nodes import SwarmFacts

SWARM = {"backend": "swarm", "store": {}}


def make_swarm_site(**changes):
    swarm_site = Site(inventory_of(3, **SWARM))
    for name, host_changes in changes.items():
        for key, value in host_changes.items():
            assert hasattr(swarm_site.boxes[name], key)
            setattr(swarm_site.boxes[name], key, value)
    return swarm_site


def list_check_errors(check, swarm_site):
    assert all(finding.severity is Severity.ERROR for finding in check(swarm_site.facts()))
    return [(f.check, f.host, f.seen, f.matters, f.fix) for f in check(swarm_site.facts())]


def test_fresh_and_already_joined_engines_pass_swarm_checks():
    for made in (make_swarm_site(), make_deployed_site(inventory_of(3, **SWARM))):
        assert check_engine_support(made.facts()) == list(check_membership(made.facts())) == []


@pytest.mark.parametrize(("stack", "checks"), [({}, ["swarm.stack"]), ({STACK_LABEL: "shop"}, [])])
def test_project_network_without_the_stacks_label_is_noted(stack, checks):
    facts = make_deployed_site(inventory_of(3, **SWARM)).facts()
    host, labels = facts.hosts["host1"], {COMPOSE_LABEL: "shop", DECLARED_NETWORK_LABEL: "shop_default"}
    network = replace(host.network("overweave"), name="shop_default", labels=labels | stack)
    hosts = {**facts.hosts, "host1": replace(host, engine=replace(host.engine, networks=(network,)))}
    assert [finding.check for finding in check_stack_names(replace(facts, hosts=hosts))] == checks


RELOAD = "`systemctl reload docker`"
RESTART = f"`{RESTART_COMMAND}`, which stops its containers for a moment"
START = "`systemctl reset-failed docker; systemctl start docker`"
WRITE = 'write `"live-restore": false` into /etc/docker/daemon.json, then '
UNIT = "take --live-restore out of ExecStart by `systemctl edit --full docker`, then "
SED = (
    "`sed -i 's/--live-restore[^ \"]*//' $(grep -ls -e --live-restore /etc/default/docker "
    "/etc/sysconfig/docker)`, then "
)


def make_live_restore_finding(fix, matters=""):
    seen = "live-restore is on, which forbids swarm mode"
    return ("swarm.live-restore", "host2", seen, matters, fix)


NFTABLES = {"firewall-backend": "nftables"}
IPTABLES = 'write `"firewall-backend": "iptables"` into /etc/docker/daemon.json, then '


def make_nftables_finding(fix, matters=""):
    seen = "firewall-backend is nftables, which forbids swarm mode"
    return ("swarm.firewall-backend", "host2", seen, matters, fix)


CLUSTER_STORE_FINDING = (
    "swarm.cluster-store",
    "host2",
    "the engine uses a cluster store, which forbids swarm mode",
    "",
    "if nobody needs that overlay any more, run `overweave destroy-overlay` first",
)
FLAG = "--cluster-store=consul://10.0.0.1:8500"


def make_too_old_finding(version):
    return (
        "engine.version",
        "host2",
        f"Docker {version} has no swarm networks that containers can join",
        "attachable networks came with 1.13",
        "upgrade the engine, or use a cluster store: `backend: consul`",
    )


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"version": "1.13.0"}, None),
        ({"version": "29.3.0"}, None),
        ({"version": "1.12.6"}, make_too_old_finding("1.12.6")),
        ({"version": "1.9.1", "running": False}, make_too_old_finding("1.9.1")),
        ({"live_restore": True}, make_live_restore_finding(WRITE + RELOAD)),
        ({"daemon_json": {"live-restore": True}}, make_live_restore_finding(WRITE + RELOAD)),
        ({"live_restore": True, "version": "28.5.2"}, make_live_restore_finding(WRITE + RESTART)),
        ({"live_restore": True, "version": "29.3.0"}, make_live_restore_finding(WRITE + RELOAD)),
        ({"daemon_json": {"live-restore": False}}, None),
        (
            {"daemon_json": {"live-restore": True}, "running": False},
            make_live_restore_finding(WRITE + START, "the engine does not start again"),
        ),
        ({"exec_start": "/usr/sbin/dockerd --live-restore"}, make_live_restore_finding(UNIT + RESTART)),
        ({"exec_start": "/usr/sbin/dockerd --live-restore=false"}, None),
        ({"environment": 'OPTIONS="--live-restore=true -D"\n'}, make_live_restore_finding(SED + RESTART)),
        (
            {"environment": "DOCKER_OPTS=--live-restore\n", "running": False},
            make_live_restore_finding(SED + START, "the engine does not start again"),
        ),
        ({"version": "29.0.1", "firewall": "nftables+firewalld"}, make_nftables_finding(IPTABLES + RESTART)),
        ({"version": "29.0.1", "firewall": "iptables"}, None),
        ({"version": "28.5.2", "firewall": "nftables"}, None),
        ({"version": "29.9.3", "firewall": "nftables"}, make_nftables_finding(IPTABLES + RESTART)),
        ({"version": "29.10.0", "firewall": "nftables", "daemon_json": NFTABLES}, None),
        ({"version": "29.0.1", "daemon_json": NFTABLES}, make_nftables_finding(IPTABLES + RESTART)),
        ({"version": "29.0.1", "daemon_json": NFTABLES | {"iptables": False}}, None),
        ({"version": "29.0.1", "daemon_json": NFTABLES | {"features": {"swarm-nftables": True}}}, None),
        (
            {"version": "29.0.1", "daemon_json": NFTABLES | {"features": []}},
            make_nftables_finding(IPTABLES + RESTART),
        ),
        (
            {"exec_start": "/usr/bin/dockerd --firewall-backend=nftables", "running": False},
            make_nftables_finding(
                "take --firewall-backend out of ExecStart by `systemctl edit --full docker`, then " + START,
                "the engine does not start again",
            ),
        ),
        (
            {"environment": 'DOCKER_OPTS="--firewall-backend nftables -D"'},
            make_nftables_finding(
                SED.replace("--live-restore[", "--firewall-backend[= ][").replace(
                    "--live-restore", "--firewall-backend"
                )
                + RESTART
            ),
        ),
        ({"arguments": ["dockerd", FLAG]}, CLUSTER_STORE_FINDING),
        ({"drop_in": f"[Service]\nExecStart=dockerd {FLAG}\n", "running": False}, CLUSTER_STORE_FINDING),
        ({"arguments": ["dockerd", FLAG], "live_restore": True}, CLUSTER_STORE_FINDING),
        (
            {"installed": False},
            (
                "engine.installed",
                "host2",
                "Docker is not installed: there is no dockerd",
                "",
                "install it, or let `overweave deploy-overlay` or `overweave add-host` do that: add "
                "--install-docker",
            ),
        ),
        (
            {"has_unit": False},
            (
                "engine.unit",
                "host2",
                "docker.service does not run Docker: systemd has no unit docker.service",
                "",
                "install Docker from a package that has that unit, or `systemctl unmask docker`",
            ),
        ),
    ],
)
def test_engine_unable_to_run_swarm_mode_is_error_with_fix(changes, expected):
    assert list_check_errors(check_engine_support, make_swarm_site(host2=changes)) == (
        [expected] if expected else []
    )


def check_settings_on_version(version, **swarm):
    """Return the findings about swarm settings when host2 has this engine version."""
    fleet = Site(inventory_of(3, **SWARM, swarm=swarm))
    fleet.boxes["host2"].version = version
    return [
        (finding.check, finding.host, finding.seen) for finding in check_settings_supported(fleet.facts())
    ]


def test_custom_vxlan_port_requires_docker_19_03():
    seen = "Docker 18.09.9 uses UDP 4789 for VXLAN, and the others would use 4790"
    assert check_settings_on_version("18.09.9", port=4790) == [("swarm.port", "host2", seen)]
    assert check_settings_on_version("19.03.0", port=4790) == check_settings_on_version("18.09.9") == []


def test_custom_address_pool_requires_docker_18_09_on_managers():
    seen = "Docker 18.06.3-ce can't give a swarm the range that `swarm: pool:` names"
    assert check_settings_on_version("18.06.3-ce", pool="10.60.0.0/16", managers=3) == [
        ("swarm.pool", "host2", seen)
    ]
    assert check_settings_on_version("18.06.3-ce", pool="10.60.0.0/16", managers=1) == []
    assert check_settings_on_version("18.09.0", pool="10.60.0.0/16", managers=3) == []


@pytest.mark.parametrize(
    ("name", "accepted"),
    [("shop", True), ("Shop_1-b", True), ("x", True), ("shop.db", False), ("shop-", False), ("shop_", False)],
)
def test_network_name_invalid_in_swarm_is_refused(name, accepted):
    made = make_swarm_site()
    made.wanted["network"] = {"name": name}
    fix = "choose another name with --network"
    refusal = ("swarm.network-name", "", f"a swarm can't have a network called {name}", SWARM_NAME_RULE, fix)
    assert list_check_errors(check_network_name, made) == ([] if accepted else [refusal])


@pytest.mark.parametrize(
    ("member", "seen", "fix"),
    [
        (
            {"state": "locked", "error": "Swarm is encrypted and needs to be unlocked"},
            "the engine is in a swarm that is locked",
            "`overweave repair` unlocks it with the key that another manager knows, `overweave "
            "unlock-swarm --key FILE` "
            "with one that was kept",
        ),
        (
            {"state": "pending"},
            "the engine is in a swarm that is pending",
            "wait until it is back. If it stays away, does TCP 2377 of a manager answer? `journalctl -u "
            "docker` says more",
        ),
        (
            {"state": "error", "error": "rpc error: code = DeadlineExceeded\x1b[31m"},
            "the engine is in a swarm that is error: rpc error: code = DeadlineExceeded [31m",
            "fix that; or, if nobody needs that swarm, `docker swarm leave` there",
        ),
        (
            {"state": "error"},
            "the engine is in a swarm that is error",
            "its node has failed before, and the engine says so until it restarts: "
            f"`{RESTART_COMMAND}` there, which restarts its containers",
        ),
        (
            {"state": "error", "error": "x" * 300},
            f"the engine is in a swarm that is error: {'x' * 198} …",
            "fix that; or, if nobody needs that swarm, `docker swarm leave` there",
        ),
    ],
)
def test_locked_pending_or_failed_swarm_state_is_error_with_fix(member, seen, fix):
    assert list_check_errors(check_membership, make_swarm_site(host2={"member": member})) == [
        ("swarm.state", "host2", seen, "", fix)
    ]


@pytest.mark.parametrize(
    ("address", "remote"), [("10.0.0.2", "10.0.0.2:2377"), ("fd00::2", "[fd00::2]:2377")]
)
def test_error_for_leaderless_swarm_hints_at_election_if_its_managers_are_in_host_list(address, remote):
    member = {"state": "active", "node": "n", "address": address, "remotes": (remote,)}
    ((check, *_, fix),) = list_check_errors(check_membership, make_swarm_site(host2={"member": member}))
    assert check == "swarm.leader"
    assert fix.startswith("its managers may be electing one")


def test_host_list_with_swarm_workers_but_none_of_their_managers_is_an_error():
    its = {"state": "active", "node": "n"}
    more = {"remotes": ("10.0.0.99:2377", "10.0.0.98:2377")}
    seen = "no host can join the swarm of {}: none of the hosts given is a manager that has a leader"
    assert list_check_errors(check_membership, make_swarm_site(host2={"member": its | more})) == [
        (
            "swarm.leader",
            "",
            seen.format("host2"),
            "",
            "name its managers, too: 10.0.0.98:2377, 10.0.0.99:2377",
        )
    ]
    assert list_check_errors(
        check_membership, make_swarm_site(host2={"member": its}, host3={"member": its})
    ) == [("swarm.leader", "", seen.format("host2, host3"), "", "see `docker info` there")]


def test_leaderless_swarm_blocks_joining():
    made = make_deployed_site(inventory_of(3, **SWARM))
    seen = made.facts()
    nodes = {id_: replace(node, leader=False) for id_, node in seen.swarm.nodes.items()}
    (finding,) = check_membership(replace(seen, swarm=SwarmFacts(nodes)))
    assert finding.check == "swarm.leader"
    assert finding.seen.startswith("no host can join the swarm of host1, host2, host3: ")


def test_manager_with_stopped_engine_causes_no_swarm_membership_error():
    made = make_deployed_site(inventory_of(2, **SWARM))
    made.boxes["host1"].running = False
    assert made.facts().swarm is None
    assert list(check_membership(made.facts())) == []


def test_engine_in_different_swarm_is_error():
    made = make_swarm_site(host3={"member": {"state": "active", "node": "elsewhere"}})
    init_foreign_swarm(made, "host1")
    assert list_check_errors(check_membership, made) == [
        (
            "swarm.other",
            "host3",
            "the engine is in a different swarm than the other hosts",
            "",
            "if nobody needs that swarm, `docker swarm leave` there",
        )
    ]


def test_hint_for_manager_of_other_swarm_warns_about_forced_leave():
    made = make_swarm_site(host3={"member": {"state": "active", "node": "elsewhere", "manager": True}})
    init_foreign_swarm(made, "host1")
    ((*_, fix),) = list_check_errors(check_membership, made)
    assert fix == (
        "if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the last one takes "
        "all services, networks, secrets and configs with it"
    )


def test_cluster_store_checks_do_not_apply_to_swarm():
    """Docker 26 without Consul, a daemon.json that Overweave does not touch, and another program on 8500."""
    changes = {"version": "26.1.5", "speaks_consul": False, "daemon_json": {"hosts": ["fd://"]}}
    made = make_swarm_site(host1=changes, host2=changes)
    assert everything.run_preflight_checks(made.facts()) == []


def test_swarm_needs_gossip_ports_everywhere_and_2377_on_managers():
    made = make_swarm_site()
    assert [str(need.port) for need in list_required_ports(made.facts())] == [
        "TCP 7946",
        "UDP 7946",
        "TCP 2377",
    ]
    made.wanted |= {"swarm": {"managers": 1}}
    ports_by_host = {
        name: [str(listener.port) for listener in ports]
        for name, ports in plan_port_listeners(made.facts()).items()
    }
    assert ports_by_host["host1"] == ["TCP 7946", "UDP 7946", "TCP 2377"]
    assert ports_by_host["host2"] == ports_by_host["host3"] == ["TCP 7946", "UDP 7946"]
