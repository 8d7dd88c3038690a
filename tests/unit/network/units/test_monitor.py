"""How plans, preflight, doctor and status handle the hosts' monitors."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site, plan_site_teardown

from overweave.checks.doctor import monitors
from overweave.checks.preflight import monitor as preflight
from overweave.checks.preflight import needed_ports, paths
from overweave.checks.status import summarize
from overweave.cli.report import data
from overweave.core.errors import FleetError
from overweave.core.model import Check
from overweave.deploy.plan import plan_deployment
from overweave.network.units import monitor
from overweave.remote.facts.between.paths import HostEnd, MeasuredPath, PairFacts
from overweave.remote.facts.between.report import Port, TakenPort
from overweave.remote.facts.installed.monitor import CONFIG, KEY, OPTIONS, PROGRAM
from overweave.remote.facts.system.python import PythonFacts

ALL_HOSTS = ["host1", "host2", "host3"]
PEERS_TCP_PORT, METRICS_TCP_PORT = Port("tcp", 9790), Port("tcp", 9789)


@pytest.fixture
def site():
    check = {"egress": ["db.example.org:5432"]}
    return make_deployed_site(
        inventory_of(3, **SWARM_SETTINGS, monitor={"textfile": "/srv/metrics"}, check=check)
    )


def get_monitor(site, name):
    return site.facts().hosts[name].monitor


def list_monitored_hosts(site, name):
    return [host.name for host in get_monitor(site, name).settings.hosts]


def restrict_inventory(site, *names):
    site.wanted = site.wanted | {"hosts": {name: site.wanted["hosts"][name] for name in names}}


def test_monitoring_secret_is_same_on_all_hosts_and_never_appears_in_plans(site):
    (key,) = {box.monitor_files[KEY] for box in site.boxes.values()}
    site.boxes["host1"].monitor_files = {}
    plan = plan_deployment(site.facts())
    assert key not in repr(plan) + str(data.plan(plan)) + repr(site.facts())
    assert all(key not in step.undo().text for step in plan.steps)
    site.carry_out(plan)
    assert site.boxes["host1"].monitor_files[KEY] == key


@pytest.mark.parametrize("names", [ALL_HOSTS, ALL_HOSTS[::-1], ["host2", "host1"]])
def test_reordered_or_partial_host_list_does_not_change_monitors(site, names):
    restrict_inventory(site, *names)
    assert not monitor.plan_monitor_update(site.facts())


def test_host_in_neither_inventory_nor_swarm_is_removed_from_monitoring_config(site):
    restrict_inventory(site, "host1", "host2")
    site.nodes = {id_: node for id_, node in site.nodes.items() if node["name"] != "host3"}
    site.carry_out(monitor.plan_monitor_update(site.facts()))
    assert list_monitored_hosts(site, "host1") == ["host1", "host2"]


def test_monitored_egress_targets_are_kept_unless_inventory_file_changes_them(site):
    facts = site.facts()
    assert not monitor.plan_monitor_update(facts.with_fleet(replace(facts.fleet, check=Check())))
    site.wanted = site.wanted | {"check": None}
    site.carry_out(monitor.plan_monitor_update(site.facts()))
    assert get_monitor(site, "host2").settings.targets == ()


def test_host_removal_updates_other_hosts_monitors_first_and_keeps_their_settings(site):
    site.boxes["host2"].monitor["SubState"] = "dead"
    site.wanted = site.wanted | {"monitor": {"listen": 9100}, "check": None}
    before = get_monitor(site, "host1")
    plan = monitor.plan_monitor_host_removal(site.facts(), "host3", "")
    assert [[step.host for step in stage.steps] for stage in plan.stages] == [["host1", "host2"], ["host3"]]
    assert "/srv/metrics/overweave-monitor.prom" in plan.steps[-1].files
    site.carry_out(plan)
    after = get_monitor(site, "host1")
    assert (after.options, after.settings.targets) == (before.options, before.settings.targets)
    assert list_monitored_hosts(site, "host2") == ["host1", "host2"]
    assert not get_monitor(site, "host2").runs
    assert not monitor.plan_monitor_host_removal(site.facts(), "host3", "")


def test_removed_host_is_deleted_from_monitoring_config_even_if_named_differently_there(site):
    for box in site.boxes.values():
        box.monitor_files[CONFIG] = box.monitor_files[CONFIG].replace('"host', '"web')
    site.carry_out(monitor.plan_monitor_host_removal(site.facts(), "host3", "10.0.0.13"))
    assert list_monitored_hosts(site, "host1") == ["web1", "web2"]


def test_dead_host_given_by_ip_is_removed_from_monitoring_config_of_other_hosts(site):
    restrict_inventory(site, "host1", "host2")
    site.carry_out(monitor.plan_monitor_host_removal(site.facts(), "10.0.0.13", "10.0.0.13"))
    assert list_monitored_hosts(site, "host1") == ["host1", "host2"]


def test_add_host_updates_but_never_installs_monitors_on_other_hosts(site):
    site.boxes["host1"].monitor_files[PROGRAM] = "of another version"
    assert plan_deployment(site.facts(), about=["host3"])
    site.boxes["host1"].monitor_files = site.boxes["host2"].monitor_files = {}
    with pytest.raises(FleetError, match="another host would be changed: install overweave-monitor"):
        plan_deployment(site.facts(), about=["host3"])


@pytest.mark.parametrize("path", [CONFIG, OPTIONS, KEY])
@pytest.mark.parametrize(
    "text", ["[", "[]", "{}", "null", '{"address": 1}', "[[1, 2, 3, 4]]", '[["x", [], [], []]]']
)
def test_deploy_rewrites_damaged_monitor_file(site, path, text):
    site.wanted = site.wanted | {"monitor": None}
    sound = dict(site.boxes["host1"].monitor_files)
    site.boxes["host1"].monitor_files[path] = text
    site.carry_out(plan_deployment(site.facts()))
    assert site.boxes["host1"].monitor_files == sound


def test_teardown_removes_all_monitor_files(site):
    site.carry_out(plan_site_teardown(site))
    assert not any(box.monitor_files for box in site.boxes.values())


def test_monitor_preflight_refuses_host_with_failed_python_install(site):
    facts = site.facts()
    for failed, refused in ((False, []), (True, [("monitor.python", "host2")])):
        host = replace(facts.hosts["host2"], python=PythonFacts(missing=True, failed=failed))
        found = preflight.check_monitor_prerequisites(replace(facts, hosts={**facts.hosts, "host2": host}))
        assert [(one.check, one.host) for one in found] == refused


@pytest.mark.parametrize(
    ("state", "errno", "process", "check"),
    [
        ("running", "EADDRINUSE", "python3.11", ""),
        ("running", "EADDRINUSE", "nginx", "ports.taken"),
        ("dead", "EADDRINUSE", "python3.11", "ports.taken"),
        ("running", "EADDRNOTAVAIL", "", "monitor.listen"),
    ],
)
def test_unbindable_metrics_port_is_reported_unless_held_by_monitor(site, state, errno, process, check):
    site.boxes["host1"].monitor["SubState"] = state
    end = HostEnd("10.0.0.11", (TakenPort(METRICS_TCP_PORT, "127.0.0.1", errno, process, 7),))
    facts = replace(site.facts(), pairs=PairFacts(1500, {"host1": end}))
    assert "".join(one.check for one in needed_ports.check_monitor_ports(facts)) == check


def test_preflight_reports_blocked_port_that_monitoring_services_use_between_hosts(site):
    ends = {name: HostEnd(site.boxes[name].address) for name in ALL_HOSTS}
    measured = {
        ("host1", "host2"): MeasuredPath({PEERS_TCP_PORT: "silent"}),
        ("host2", "host1"): MeasuredPath({PEERS_TCP_PORT: "ok"}),
    }
    (found,) = paths.check_path_reachability(replace(site.facts(), pairs=PairFacts(1500, ends, measured)))
    assert found.fix.startswith("open TCP 9790 from 10.0.0.11 to 10.0.0.12")


def list_monitor_faults(site):
    live = SimpleNamespace(facts=site.facts(), fleet=site.fleet)
    found = (*monitors.check_monitors_running(live, None), *monitors.check_monitor_peers(live, None))
    return [(f.finding.severity, f.finding.seen, *map(str, f.remedies)) for f in found]


@pytest.mark.parametrize(
    ("unit", "severity", "seen"),
    [
        ({"SubState": "dead"}, "error", "the monitor is stopped"),
        ({"SubState": "auto-restart"}, "error", "the monitor keeps failing"),
        ({"UnitFileState": "disabled"}, "warning", "the monitor is disabled"),
    ],
)
def test_doctor_finds_stopped_failing_or_disabled_monitor(site, unit, severity, seen):
    assert list_monitor_faults(site) == []
    site.boxes["host2"].monitor |= unit
    assert list_monitor_faults(site) == [(severity, seen, "start overweave-monitor.service")]
    assert summarize(site.facts()).monitors_down == ((f"host2: {seen}",) if severity == "error" else ())


def test_doctor_finds_monitor_with_stale_peer_address(site):
    files = site.boxes["host1"].monitor_files
    files[CONFIG] = files[CONFIG].replace("10.0.0.13", "10.0.0.99")
    assert list_monitor_faults(site) == [("warning", "its monitor does not know the address of host3")]
    site.carry_out(monitor.plan_monitor_readdress(site.facts()))
    assert list_monitor_faults(site) == []
