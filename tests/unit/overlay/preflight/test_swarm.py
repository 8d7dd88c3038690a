"""What forbids a swarm, found on plain values; that it stops a deployment is in tests/golden."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import begun, deployed

from overweave.backends.swarm.preflight.swarm import engine_support, membership, network_name, new_settings
from overweave.core.findings import Severity
from overweave.core.names import SWARM_NAMES
from overweave.overlay.preflight import checks as everything
from overweave.overlay.preflight.needed_ports import listens, needs
from overweave.remote.facts.swarm.nodes import SwarmFacts

SWARM = {"backend": "swarm", "store": {}}


def site(**changes):
    made = Site(inventory_of(3, **SWARM))
    for name, its in changes.items():
        for key, value in its.items():
            assert hasattr(made.boxes[name], key)
            setattr(made.boxes[name], key, value)
    return made


def found(check, made):
    assert all(finding.severity is Severity.ERROR for finding in check(made.facts()))
    return [(f.check, f.host, f.seen, f.matters, f.fix) for f in check(made.facts())]


def test_clean_engines_and_those_of_one_swarm_are_fine():
    for made in (site(), deployed(inventory_of(3, **SWARM))):
        assert engine_support(made.facts()) == list(membership(made.facts())) == []


RELOAD = "`systemctl reload docker`"
RESTART = "`systemctl restart docker`, which stops its containers for a moment"
START = "`systemctl reset-failed docker; systemctl start docker`"
WRITE = 'write `"live-restore": false` into /etc/docker/daemon.json, then '
UNIT = "take --live-restore out of ExecStart by `systemctl edit --full docker`, then "
SED = (
    "`sed -i 's/--live-restore[^ \"]*//' $(grep -ls -e --live-restore /etc/default/docker "
    "/etc/sysconfig/docker)`, then "
)


def live(fix, matters=""):
    seen = "live-restore is on, which forbids swarm mode"
    return ("swarm.live-restore", "host2", seen, matters, fix)


NFTABLES = {"firewall-backend": "nftables"}
IPTABLES = 'write `"firewall-backend": "iptables"` into /etc/docker/daemon.json, then '


def nftables(fix, matters=""):
    seen = "firewall-backend is nftables, which forbids swarm mode"
    return ("swarm.firewall-backend", "host2", seen, matters, fix)


STORE = (
    "swarm.cluster-store",
    "host2",
    "the engine uses a cluster store, which forbids swarm mode",
    "",
    "if nobody needs that overlay any more, run `fab destroy-overlay` first",
)
FLAG = "--cluster-store=consul://10.0.0.1:8500"


def too_old(version):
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
        ({"version": "1.12.6"}, too_old("1.12.6")),
        ({"version": "1.9.1", "running": False}, too_old("1.9.1")),
        ({"live_restore": True}, live(WRITE + RELOAD)),
        ({"daemon_json": {"live-restore": True}}, live(WRITE + RELOAD)),
        ({"daemon_json": {"live-restore": False}}, None),
        (
            {"daemon_json": {"live-restore": True}, "running": False},
            live(WRITE + START, "the engine does not start again"),
        ),
        ({"exec_start": "/usr/sbin/dockerd --live-restore"}, live(UNIT + RESTART)),
        ({"exec_start": "/usr/sbin/dockerd --live-restore=false"}, None),
        ({"environment": 'OPTIONS="--live-restore=true -D"\n'}, live(SED + RESTART)),
        (
            {"environment": "DOCKER_OPTS=--live-restore\n", "running": False},
            live(SED + START, "the engine does not start again"),
        ),
        ({"version": "29.0.1", "firewall": "nftables+firewalld"}, nftables(IPTABLES + RESTART)),
        ({"version": "29.0.1", "firewall": "iptables"}, None),
        ({"version": "28.5.2", "firewall": "nftables"}, None),
        ({"version": "29.0.1", "daemon_json": NFTABLES}, nftables(IPTABLES + RESTART)),
        ({"version": "29.0.1", "daemon_json": NFTABLES | {"iptables": False}}, None),
        ({"version": "29.0.1", "daemon_json": NFTABLES | {"features": {"swarm-nftables": True}}}, None),
        ({"version": "29.0.1", "daemon_json": NFTABLES | {"features": []}}, nftables(IPTABLES + RESTART)),
        (
            {"exec_start": "/usr/bin/dockerd --firewall-backend=nftables", "running": False},
            nftables(
                "take --firewall-backend out of ExecStart by `systemctl edit --full docker`, then " + START,
                "the engine does not start again",
            ),
        ),
        (
            {"environment": 'DOCKER_OPTS="--firewall-backend nftables -D"'},
            nftables(
                SED.replace("--live-restore[", "--firewall-backend[= ][").replace(
                    "--live-restore", "--firewall-backend"
                )
                + RESTART
            ),
        ),
        ({"arguments": ["dockerd", FLAG]}, STORE),
        ({"drop_in": f"[Service]\nExecStart=dockerd {FLAG}\n", "running": False}, STORE),
        ({"arguments": ["dockerd", FLAG], "live_restore": True}, STORE),
        (
            {"installed": False},
            (
                "engine.installed",
                "host2",
                "Docker is not installed: there is no dockerd",
                "",
                "install it, or let `fab deploy-overlay` or `fab add-host` do that: add --install-docker",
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
def test_an_engine_that_can_be_in_no_swarm(changes, expected):
    assert found(engine_support, site(host2=changes)) == ([expected] if expected else [])


def old(version, **swarm):
    """What is found of a fleet where one host has this engine."""
    fleet = Site(inventory_of(3, **SWARM, swarm=swarm))
    fleet.boxes["host2"].version = version
    return [(finding.check, finding.host, finding.seen) for finding in new_settings(fleet.facts())]


def test_an_engine_that_ignores_the_port_of_vxlan():
    seen = "Docker 18.09.9 uses UDP 4789 for VXLAN, and the others would use 4790"
    assert old("18.09.9", port=4790) == [("swarm.port", "host2", seen)]
    assert old("19.03.0", port=4790) == old("18.09.9") == []


def test_an_engine_that_ignores_the_pool_of_a_new_swarm():
    seen = "Docker 18.06.3-ce can't give a swarm the range that `swarm: pool:` names"
    assert old("18.06.3-ce", pool="10.60.0.0/16", managers=3) == [("swarm.pool", "host2", seen)]
    assert old("18.06.3-ce", pool="10.60.0.0/16", managers=1) == []
    assert old("18.09.0", pool="10.60.0.0/16", managers=3) == []


@pytest.mark.parametrize(
    ("name", "accepted"),
    [("shop", True), ("Shop_1-b", True), ("x", True), ("shop.db", False), ("shop-", False), ("shop_", False)],
)
def test_a_name_that_no_network_of_a_swarm_can_have(name, accepted):
    made = site()
    made.wanted["network"] = {"name": name}
    fix = "choose another name with --network"
    refusal = ("swarm.network-name", "", f"a swarm can't have a network called {name}", SWARM_NAMES, fix)
    assert found(network_name, made) == ([] if accepted else [refusal])


@pytest.mark.parametrize(
    ("member", "seen", "fix"),
    [
        (
            {"state": "locked", "error": "Swarm is encrypted and needs to be unlocked"},
            "the engine is in a swarm that is locked",
            "`fab repair` unlocks it with the key that another manager knows, `fab unlock-swarm --key FILE` "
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
            "its node has failed before, and the engine says so until it restarts: `systemctl restart "
            "docker` there, which stops its containers",
        ),
        (
            {"state": "error", "error": "x" * 300},
            f"the engine is in a swarm that is error: {'x' * 198} …",
            "fix that; or, if nobody needs that swarm, `docker swarm leave` there",
        ),
    ],
)
def test_an_engine_whose_swarm_is_not_well(member, seen, fix):
    assert found(membership, site(host2={"member": member})) == [("swarm.state", "host2", seen, "", fix)]


@pytest.mark.parametrize(
    ("address", "remote"), [("10.0.0.2", "10.0.0.2:2377"), ("fd00::2", "[fd00::2]:2377")]
)
def test_named_managers_without_a_leader_are_not_asked_for(address, remote):
    member = {"state": "active", "node": "n", "address": address, "remotes": (remote,)}
    ((check, *_, fix),) = found(membership, site(host2={"member": member}))
    assert check == "swarm.leader"
    assert fix.startswith("its managers may be electing one")


def test_a_worker_whose_managers_are_not_named():
    its = {"state": "active", "node": "n"}
    more = {"remotes": ("10.0.0.99:2377", "10.0.0.98:2377")}
    seen = "no host can join the swarm of {}: none of the hosts given is a manager that has a leader"
    assert found(membership, site(host2={"member": its | more})) == [
        (
            "swarm.leader",
            "",
            seen.format("host2"),
            "",
            "name its managers, too: 10.0.0.98:2377, 10.0.0.99:2377",
        )
    ]
    assert found(membership, site(host2={"member": its}, host3={"member": its})) == [
        ("swarm.leader", "", seen.format("host2, host3"), "", "see `docker info` there")
    ]


def test_a_manager_that_sees_no_leader():
    made = deployed(inventory_of(3, **SWARM))
    seen = made.facts()
    nodes = {id_: replace(node, leader=False) for id_, node in seen.swarm.nodes.items()}
    (finding,) = membership(replace(seen, swarm=SwarmFacts(nodes)))
    assert finding.check == "swarm.leader"
    assert finding.seen.startswith("no host can join the swarm of host1, host2, host3: ")


def test_a_manager_that_is_down_starts_before_anybody_is_told_to_name_it():
    made = deployed(inventory_of(2, **SWARM))
    made.boxes["host1"].running = False
    assert made.facts().swarm is None
    assert list(membership(made.facts())) == []


def test_an_engine_of_another_swarm():
    made = site(host3={"member": {"state": "active", "node": "elsewhere"}})
    begun(made, "host1")
    assert found(membership, made) == [
        (
            "swarm.other",
            "host3",
            "the engine is in a different swarm than the other hosts",
            "",
            "if nobody needs that swarm, `docker swarm leave` there",
        )
    ]


def test_a_manager_of_another_swarm_goes_by_force_and_may_take_it_along():
    made = site(host3={"member": {"state": "active", "node": "elsewhere", "manager": True}})
    begun(made, "host1")
    ((*_, fix),) = found(membership, made)
    assert fix == (
        "if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the last one takes "
        "all services, networks, secrets and configs with it"
    )


def test_what_is_for_a_store_says_nothing_of_a_swarm():
    """Docker 26 without Consul, a daemon.json that Overweave does not touch, and another program on 8500."""
    changes = {"version": "26.1.5", "speaks_consul": False, "daemon_json": {"hosts": ["fd://"]}}
    made = site(host1=changes, host2=changes)
    assert everything.findings(made.facts()) == []


def test_ports_of_a_swarm():
    made = site()
    assert [str(need.port) for need in needs(made.facts())] == ["TCP 7946", "UDP 7946", "TCP 2377"]
    made.wanted |= {"swarm": {"managers": 1}}
    at = {name: [str(its.port) for its in ports] for name, ports in listens(made.facts()).items()}
    assert at["host1"] == ["TCP 7946", "UDP 7946", "TCP 2377"]
    assert at["host2"] == at["host3"] == ["TCP 7946", "UDP 7946"]
