"""The monitors that `up` starts unasked for a project's replicas."""

import json
from dataclasses import replace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site, plan_site_teardown
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE, machine_with_firewall
from tests.unit.network.units.test_monitor import (
    ALL_HOSTS,
    METRICS_TCP_PORT,
    PEERS_TCP_PORT,
    list_monitor_faults,
)
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.status import summarize
from overweave.core.model import Monitor
from overweave.deploy.plan import plan_deployment
from overweave.inventory.load import parse_fleet
from overweave.network.required_ports import plan_port_listeners
from overweave.network.units.monitor import resolve_monitor
from overweave.projects.planning.monitors import add_optional_monitor
from overweave.remote.facts.between.paths import HostEnd, MeasuredPath, PairFacts
from overweave.remote.facts.between.report import TakenPort
from overweave.remote.facts.installed.monitor import CONFIG
from overweave.remote.facts.system.python import PythonFacts

OPTIONAL = Monitor(is_optional=True)


def with_monitor(facts, monitor):
    return facts.with_fleet(resolve_monitor(replace(facts.fleet, monitor=monitor), facts.hosts))


@pytest.fixture
def site():
    site = make_deployed_site(inventory_of(3, **SWARM_SETTINGS))
    site.carry_out(plan_deployment(with_monitor(site.facts(), OPTIONAL)))
    return site


def list_findings(facts):
    return [(found.severity, found.check) for found in run_preflight_checks(facts) if "monitor" in found.line]


@pytest.mark.parametrize(
    ("services", "hosts", "inventory", "is_started"),
    [
        ("web: {image: x}", "ab", "", True),
        ("web: {image: x, scale: 2}", "a", "", True),
        ("web: {image: x}", "a", "", False),
        ("web: {image: x}", "ab", "monitor: false", False),
        ("web: {image: x, volumes: ['d:/d'], scale: 2}", "a", "", True),
        ("web: {image: x, volumes: ['d:/d'], command: $$OVERWEAVE_MEMBER}", "ab", "", False),
        ("web: {image: x, network_mode: host}", "ab", "", False),
        ("web: {image: x, ports: ['9700-9800:9700-9800']}", "ab", "", False),
        (
            "web: {image: x}, z: {image: x, depends_on: {web: {condition: service_completed_successfully}}}",
            "ab",
            "",
            False,
        ),
    ],
)
def test_monitors_start_only_for_replicas_that_can_stand_in(tmp_path, services, hosts, inventory, is_started):
    bundle = read_files(tmp_path, {"compose.yaml": f"{{services: {{{services}}}, volumes: {{d: }}}}"})
    states = {"a": make_host(), "b": make_host()}
    project = plan_for_states(bundle, states, wishes={"web": [*hosts]})
    fleet = parse_fleet(f"{{hosts: [a, b], {inventory}}}")
    assert add_optional_monitor(fleet, [project]).monitor == (OPTIONAL if is_started else fleet.monitor)


def test_deployment_keeps_optional_monitors_with_private_metrics_and_teardown_removes_them(site):
    assert not plan_deployment(site.facts())
    assert not plan_deployment(with_monitor(site.facts(), OPTIONAL))
    assert [host.monitor.options for host in site.facts().hosts.values()] == [OPTIONAL] * 3
    assert OPTIONAL.address == "127.0.0.1"
    site.carry_out(plan_site_teardown(site))
    assert not any(box.monitor_files for box in site.boxes.values())


@pytest.mark.parametrize("asked", [Monitor(), Monitor(decided=True), replace(OPTIONAL, fleet_socket=True)])
def test_monitors_that_were_asked_for_once_are_no_longer_optional(site, asked):
    facts = with_monitor(site.facts(), asked)
    assert not facts.fleet.monitor.is_optional
    if not asked.fleet_socket:
        site.carry_out(plan_deployment(facts))
        assert not with_monitor(site.facts(), OPTIONAL).fleet.monitor.is_optional
        assert not plan_deployment(with_monitor(site.facts(), OPTIONAL))


def test_detours_stay_off_once_the_inventory_has_declined_them(site):
    def list_detours():
        return [json.loads(box.monitor_files[CONFIG])[5] for box in site.boxes.values()]

    assert list_detours() == [True] * 3
    site.wanted = site.wanted | {"monitor": {"detours": False}}
    site.carry_out(plan_deployment(site.facts()))
    assert list_detours() == [False] * 3
    site.wanted = site.wanted | {"monitor": None}
    assert not plan_deployment(site.facts())


def test_firewall_that_drops_only_the_monitors_port_is_a_warning(site):
    closed = machine_with_firewall("-A INPUT -p tcp --dport 9790 -j DROP")
    machines = {name: closed if name == "host2" else HEALTHY_MACHINE for name in ALL_HOSTS}
    facts = replace(site.facts(), machines=machines)
    assert list_findings(facts) == [("warning", "firewall.input")]
    assert list_findings(with_monitor(facts, Monitor())) == [("error", "firewall.input")]


def test_closed_and_taken_ports_are_warnings(site):
    ends = {name: HostEnd(site.boxes[name].address) for name in ALL_HOSTS}
    ends["host1"] = HostEnd("10.0.0.11", (TakenPort(METRICS_TCP_PORT, "127.0.0.1", "EADDRINUSE", "x", 7),))
    measured = {
        ("host1", "host2"): MeasuredPath({PEERS_TCP_PORT: "silent"}),
        ("host2", "host1"): MeasuredPath({PEERS_TCP_PORT: "ok"}),
    }
    facts = replace(site.facts(), pairs=PairFacts(1500, ends, measured))
    assert sorted(list_findings(facts)) == [("warning", "pairs.tcp-9790"), ("warning", "ports.taken")]


def test_only_the_first_installation_waits_for_the_monitors_port(site):
    def is_probed(facts):
        return any(
            found.port == PEERS_TCP_PORT and found.reached for found in plan_port_listeners(facts)["host1"]
        )

    assert not is_probed(site.facts())
    assert is_probed(with_monitor(site.facts(), Monitor()))
    site.boxes["host1"].monitor_files = {}
    assert is_probed(site.facts())


def test_host_without_python_gets_a_warning_and_no_monitor(site):
    site.boxes["host2"].monitor_files = {}
    facts = site.facts()
    host = replace(facts.hosts["host2"], python=PythonFacts(missing=True, failed=True))
    facts = replace(facts, hosts={**facts.hosts, "host2": host})
    assert list_findings(facts) == [("warning", "monitor.python")]
    assert not [step for step in plan_deployment(facts).steps if "monitor" in str(step)]


@pytest.mark.parametrize(
    ("unit", "is_started"),
    [
        ({"SubState": "dead"}, True),
        ({"SubState": "auto-restart"}, False),
        ({"SubState": "dead", "UnitFileState": "disabled"}, False),
    ],
)
def test_monitor_that_does_not_run_is_a_warning_and_one_that_failed_is_left_to_repair(site, unit, is_started):
    site.boxes["host2"].monitor |= unit
    ((severity, seen, remedy),) = list_monitor_faults(site)
    assert (severity, remedy) == ("warning", "start overweave-monitor.service")
    state = summarize(site.facts())
    assert (state.monitors_down, state.warnings) == ((), (f"host2: {seen}",))
    assert bool(plan_deployment(site.facts())) == is_started


def test_new_host_is_added_although_another_lacks_its_monitor(site):
    site.boxes["host1"].monitor_files = {}
    assert plan_deployment(site.facts(), about=["host3"])
