"""What plans, preflight, doctor and status make of the hosts' monitors."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import IN_A_SWARM, deployed, destruction

from overweave.cli.report import data
from overweave.core.errors import FleetError
from overweave.core.model import Check
from overweave.overlay import monitor
from overweave.overlay.doctor import monitors
from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight import monitor as preflight
from overweave.overlay.preflight import needed_ports, paths
from overweave.overlay.status import summarize
from overweave.remote.facts.between.paths import HostEnd, PairFacts, Path
from overweave.remote.facts.between.report import Port, Taken
from overweave.remote.facts.monitor import CONFIG, KEY, OPTIONS, PROGRAM
from overweave.remote.facts.python import Python

ALL = ["host1", "host2", "host3"]
PEERS, METRICS = Port("tcp", 9790), Port("tcp", 9789)


@pytest.fixture
def site():
    check = {"egress": ["db.example.org:5432"]}
    return deployed(inventory_of(3, **IN_A_SWARM, monitor={"textfile": "/srv/metrics"}, check=check))


def installed(site, name):
    return site.facts().hosts[name].monitor


def ring(site, name):
    return [host.name for host in installed(site, name).settings.hosts]


def only(site, *names):
    site.wanted = site.wanted | {"hosts": {name: site.wanted["hosts"][name] for name in names}}


def test_all_hosts_share_one_key_that_no_plan_shows(site):
    (key,) = {box.monitor_files[KEY] for box in site.boxes.values()}
    site.boxes["host1"].monitor_files = {}
    plan = plan_deployment(site.facts())
    assert key not in repr(plan) + str(data.plan(plan)) + repr(site.facts())
    assert all(key not in step.undo().text for step in plan.steps)
    site.carry_out(plan)
    assert site.boxes["host1"].monitor_files[KEY] == key


@pytest.mark.parametrize("names", [ALL, ALL[::-1], ["host2", "host1"]])
def test_neither_the_order_of_the_hosts_nor_a_part_of_them_changes_a_monitor(site, names):
    only(site, *names)
    assert not monitor.update(site.facts())


def test_a_host_that_is_in_neither_the_inventory_nor_the_swarm_is_forgotten(site):
    only(site, "host1", "host2")
    site.nodes = {id_: node for id_, node in site.nodes.items() if node["name"] != "host3"}
    site.carry_out(monitor.update(site.facts()))
    assert ring(site, "host1") == ["host1", "host2"]


def test_only_an_inventory_changes_what_they_check(site):
    facts = site.facts()
    assert not monitor.update(facts.with_fleet(replace(facts.fleet, check=Check())))
    site.wanted = site.wanted | {"check": None}
    site.carry_out(monitor.update(site.facts()))
    assert installed(site, "host2").settings.targets == ()


def test_a_host_that_leaves_is_forgotten_first_and_a_stopped_monitor_stays_so(site):
    site.boxes["host2"].monitor["SubState"] = "dead"
    site.wanted = site.wanted | {"monitor": {"listen": 9100}, "check": None}
    before = installed(site, "host1")
    plan = monitor.forget(site.facts(), "host3", "")
    assert [[step.host for step in stage.steps] for stage in plan.stages] == [["host1", "host2"], ["host3"]]
    assert "/srv/metrics/overweave-monitor.prom" in plan.steps[-1].files
    site.carry_out(plan)
    after = installed(site, "host1")
    assert (after.options, after.settings.targets) == (before.options, before.settings.targets)
    assert ring(site, "host2") == ["host1", "host2"]
    assert not installed(site, "host2").runs
    assert not monitor.forget(site.facts(), "host3", "")


def test_a_host_is_forgotten_by_monitors_that_know_all_by_other_names(site):
    for box in site.boxes.values():
        box.monitor_files[CONFIG] = box.monitor_files[CONFIG].replace('"host', '"web')
    site.carry_out(monitor.forget(site.facts(), "host3", "10.0.0.13"))
    assert ring(site, "host1") == ["web1", "web2"]


def test_a_dead_host_is_forgotten_by_its_address(site):
    only(site, "host1", "host2")
    site.carry_out(monitor.forget(site.facts(), "10.0.0.13", "10.0.0.13"))
    assert ring(site, "host1") == ["host1", "host2"]


def test_adding_a_host_updates_the_other_monitors_but_installs_none_there(site):
    site.boxes["host1"].monitor_files[PROGRAM] = "of another version"
    assert plan_deployment(site.facts(), about=["host3"])
    site.boxes["host1"].monitor_files = site.boxes["host2"].monitor_files = {}
    with pytest.raises(FleetError, match="another host would be changed: install overweave-monitor"):
        plan_deployment(site.facts(), about=["host3"])


@pytest.mark.parametrize("path", [CONFIG, OPTIONS, KEY])
@pytest.mark.parametrize(
    "text", ["[", "[]", "{}", "null", '{"address": 1}', "[[1, 2, 3, 4]]", '[["x", [], [], []]]']
)
def test_a_damaged_file_is_written_again(site, path, text):
    site.wanted = site.wanted | {"monitor": None}
    sound = dict(site.boxes["host1"].monitor_files)
    site.boxes["host1"].monitor_files[path] = text
    site.carry_out(plan_deployment(site.facts()))
    assert site.boxes["host1"].monitor_files == sound


def test_a_teardown_leaves_none(site):
    site.carry_out(destruction(site))
    assert not any(box.monitor_files for box in site.boxes.values())


def test_a_host_that_cannot_get_python_is_refused(site):
    facts = site.facts()
    for failed, refused in ((False, []), (True, [("monitor.python", "host2")])):
        host = replace(facts.hosts["host2"], python=Python(missing=True, failed=failed))
        found = preflight.hosts(replace(facts, hosts={**facts.hosts, "host2": host}))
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
def test_only_its_own_monitor_may_have_a_port(site, state, errno, process, check):
    site.boxes["host1"].monitor["SubState"] = state
    end = HostEnd("10.0.0.11", (Taken(METRICS, "127.0.0.1", errno, process, 7),))
    facts = replace(site.facts(), pairs=PairFacts(1500, {"host1": end}))
    assert "".join(one.check for one in needed_ports.ports_of_monitors(facts)) == check


def test_a_filter_between_the_hosts_that_drops_the_peer_port_is_found(site):
    ends = {name: HostEnd(site.boxes[name].address) for name in ALL}
    measured = {("host1", "host2"): Path({PEERS: "silent"}), ("host2", "host1"): Path({PEERS: "ok"})}
    (found,) = paths.paths(replace(site.facts(), pairs=PairFacts(1500, ends, measured)))
    assert found.fix.startswith("open TCP 9790 from 10.0.0.11 to 10.0.0.12")


def faults(site):
    live = SimpleNamespace(facts=site.facts(), fleet=site.fleet)
    found = (*monitors.running(live, None), *monitors.peers(live, None))
    return [(f.finding.severity, f.finding.seen, *map(str, f.remedies)) for f in found]


@pytest.mark.parametrize(
    ("unit", "severity", "seen"),
    [
        ({"SubState": "dead"}, "error", "the monitor is stopped"),
        ({"SubState": "auto-restart"}, "error", "the monitor keeps failing"),
        ({"UnitFileState": "disabled"}, "warning", "the monitor is disabled"),
    ],
)
def test_doctor_finds_a_monitor_that_does_not_run(site, unit, severity, seen):
    assert faults(site) == []
    site.boxes["host2"].monitor |= unit
    assert faults(site) == [(severity, seen, "start overweave-monitor.service")]
    assert summarize(site.facts()).monitors_down == ((f"host2: {seen}",) if severity == "error" else ())


def test_doctor_finds_a_monitor_that_knows_a_former_address(site):
    files = site.boxes["host1"].monitor_files
    files[CONFIG] = files[CONFIG].replace("10.0.0.13", "10.0.0.99")
    assert faults(site) == [("warning", "its monitor does not know the address of host3")]
    site.carry_out(monitor.readdress(site.facts()))
    assert faults(site) == []
