"""What is wrong on the hosts themselves, and breaks a network that is in use."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE, make_iptables_tables

from overweave.checks.doctor.checks import run_doctor_checks
from overweave.core.findings import Severity
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.firewall.rules import Tool

from .overlay import NETWORK, Overlay, make_attachment
from .swarmed import SwarmOverlay


def list_findings(overlay, **machines):
    live = overlay.live()
    known = dict.fromkeys(live.facts.hosts, HEALTHY_MACHINE) | machines if machines else {}
    live = replace(live, facts=replace(live.facts, machines=known))
    return [
        (f.finding.severity, f.finding.check, f.finding.host, f.finding.seen) for f in run_doctor_checks(live)
    ]


def make_machine_dropping(protocol, port):
    rules = make_iptables_tables(f"-A INPUT -p {protocol} -m {protocol} --dport {port} -j DROP")
    return replace(HEALTHY_MACHINE, firewall=Firewall(Tool.IPTABLES_NFT, rules))


def test_firewall_dropping_swarm_manager_port_is_error():
    ((severity, check, host, seen),) = list_findings(SwarmOverlay(), host1=make_machine_dropping("tcp", 2377))
    assert (severity, check, host) == (Severity.ERROR, "firewall.input", "host1")
    assert "drops tcp 2377 from" in seen


def make_stopped_attachment(name="shop", **changes):
    return make_attachment(1, container=name, running=False, endpoint="", address="", mac="", **changes)


NETWORK_GONE_MESSAGE = "shop is stopped and can't start: its network {} is gone"


@pytest.mark.parametrize(
    ("network", "severity", "fix"),
    [
        (
            "overweave",
            Severity.ERROR,
            "a new network has that name: `docker network disconnect -f overweave shop`, then `docker "
            "network connect overweave shop`, with --ip and --alias as they were",
        ),
        (
            "shop_default",
            Severity.WARNING,
            "recreate shop_default and run this again, or remove the container: `docker rm shop`",
        ),
    ],
)
def test_stopped_container_on_removed_network_is_reported(network, severity, fix):
    overlay = Overlay()
    overlay.attachments[2] = (
        make_attachment(2),
        make_stopped_attachment(network="b" * 64, network_name=network),
    )
    (fault,) = overlay.faults()
    its = fault.finding
    assert (its.severity, its.check, its.host) == (severity, "containers.network", "host2")
    assert (its.seen, its.fix) == (NETWORK_GONE_MESSAGE.format(network), fix)


@pytest.mark.parametrize(
    "container",
    [
        make_stopped_attachment(network=NETWORK),
        make_stopped_attachment(network=""),
        make_stopped_attachment(network="b" * 64, network_name="bridge"),
        make_stopped_attachment("web.1.9hqt0kd1b2c3d4e5f6g7h8i9j", network="b" * 64),
        make_attachment(1, container="shop", network="b" * 64, network_name="side"),
    ],
    ids=["there", "never ran", "made anew each time", "of a service", "runs"],
)
def test_removed_network_check_ignores_swarm_tasks_and_containers_that_run_or_can_start(container):
    overlay = Overlay()
    overlay.attachments[2] = (make_attachment(2), container)
    assert overlay.told() == []


def test_check_for_containers_on_removed_networks_is_skipped_without_cluster_store_data():
    overlay = Overlay()
    overlay.attachments[2] = (make_attachment(2), make_stopped_attachment(network="b" * 64))
    live = replace(overlay.live(), records=None)
    assert not [f for f in run_doctor_checks(live) if f.finding.check == "containers.network"]
