"""Plans limited to some hosts: which findings block them, and what they may change on other hosts."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.core.errors import OverweaveError
from overweave.core.findings import Severity, error, note
from overweave.deploy.plan import downgrade_other_host_errors, plan_deployment
from overweave.remote.steps import InstallUnit
from overweave.remote.steps.guard import SetGuard

NEW_HOSTS = ("host4",)


def make_site_with_new_host(**inventory):
    """Return a site with three deployed hosts and a fourth that was just added to the inventory."""
    site = make_deployed_site(inventory_of(3))
    wanted = inventory_of(4) | inventory
    larger_site = Site(wanted)
    for name, box in site.boxes.items():
        larger_site.boxes[name] = box
    larger_site.shared, larger_site.granted = site.shared, site.granted
    return larger_site


def capture_refusal(site):
    with pytest.raises(OverweaveError) as caught:
        plan_deployment(site.facts(), about=NEW_HOSTS)
    assert caught.value.exit_code == 4
    return str(caught.value)


def test_errors_about_unselected_hosts_become_warnings():
    found = [
        error("a", "seen", host="host1"),
        error("b", "seen", host="host1", peer="host2"),
        error("c", "seen", host="host4"),
        error("d", "seen", host="host1", peer="host4"),
        error("e", "seen", host="host4", peer="host1"),
        error("f", "seen"),
        note("g", "seen", host="host1"),
    ]
    assert [(f.check, f.severity) for f in downgrade_other_host_errors(found, NEW_HOSTS)] == [
        ("a", Severity.WARNING),
        ("b", Severity.WARNING),
        ("c", Severity.ERROR),
        ("d", Severity.ERROR),
        ("e", Severity.ERROR),
        ("f", Severity.ERROR),
        ("g", Severity.NOTE),
    ]


def test_adding_host_changes_nothing_on_other_hosts_except_their_guard_and_boot_unit():
    site = make_site_with_new_host()
    plan = plan_deployment(site.facts(), about=NEW_HOSTS)
    others = [step for step in plan.steps if step.host not in (*NEW_HOSTS, "")]
    assert [(type(s), s.host) for s in others] == [
        (kind, f"host{n}") for kind in (SetGuard, InstallUnit) for n in (1, 2, 3)
    ]
    site.carry_out(plan)
    assert [box.started for box in site.boxes.values()] == [2, 2, 2, 2]
    assert not plan_deployment(site.facts(), about=NEW_HOSTS)
    assert not plan_deployment(site.facts())


def test_add_host_is_blocked_by_errors_on_new_host_not_on_others():
    site = make_site_with_new_host()
    site.boxes["host2"].daemon_json_error = "it is not JSON"
    assert plan_deployment(site.facts(), about=NEW_HOSTS)
    with pytest.raises(OverweaveError):
        plan_deployment(site.facts())
    site.boxes["host4"].member = {"state": "active"}
    assert capture_refusal(site).startswith("host4: the engine is in swarm mode")


def test_add_host_is_refused_if_other_engine_would_restart():
    site = make_site_with_new_host()
    site.boxes["host2"].stray_threads = 3
    assert capture_refusal(site) == (
        "host2: another host would be changed: restart the engine (threads of it are stuck in a network "
        "namespace that is gone: 3 (moby#39036))\n"
        "  -> run `overweave deploy-overlay`, which updates the whole fleet and says what restarts; then "
        "try again"
    )


def test_adding_host_is_refused_if_it_would_also_raise_number_of_consul_servers():
    site = make_site_with_new_host(
        store={"image": "consul:1.8.7", "servers": 5}, hosts=inventory_of(5)["hosts"]
    )
    message = capture_refusal(site)
    assert "host1: another host would be changed: change /etc/overweave/consul.json" in message


def test_leftover_test_container_on_other_host_does_not_block_adding_a_host():
    site = make_site_with_new_host()
    site.boxes["host1"].containers["overweave-probe-1"] = ["busybox:1.36", True, {"io.overweave.probe": "1"}]
    assert plan_deployment(site.facts(), about=NEW_HOSTS)
