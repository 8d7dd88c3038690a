"""Scenarios as data: a site, what happened to it, and the plan that follows, line by line.

``OVERWEAVE_GOLDEN=write pytest tests/golden`` writes what is planned now; read the difference before you
commit it.
"""

from __future__ import annotations

import json
import os
from copy import deepcopy
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.backends.cluster_store.preflight import store
from overweave.backends.cluster_store.teardown import plan_teardown
from overweave.core.errors import FleetError, OverweaveError
from overweave.core.findings import findings_to_refusals
from overweave.deploy.plan import plan_deployment
from overweave.network.engines.python import list_vacated_hosts
from overweave.network.guard.plans import plan_guard_removal
from overweave.network.tunnel.phases import plan_unused_tunnel_removal
from overweave.operations.teardown import make_teardown
from overweave.remote.steps import RestartEngine

from .site import Site, format_plan_lines, inventory_of

SCENARIOS = sorted(Path(__file__).parent.glob("*.json"))
MAX_PLAN_ROUNDS = 3


def make_deployed_site(wanted=None):
    return deepcopy(_make_deployed_site_cached(json.dumps(wanted or inventory_of(3))))


@cache
def _make_deployed_site_cached(wanted):
    site = Site(json.loads(wanted))
    deploy(site)
    return site


def deploy(site, hosts=None):
    """Deploy on all hosts of a site, or on the first ``hosts`` of them."""
    wanted = site.wanted
    site.wanted = wanted | {"hosts": dict(list(wanted["hosts"].items())[:hosts])}
    site.carry_out(plan_deployment(site.facts()))
    site.wanted = wanted


def apply_site_changes(site, changes):
    """Apply a scenario's changes to a site.

    ``{"host1": {"running": false}}`` sets a box; ``site`` sets the site, ``inventory`` what is wanted.

    A mapping is added to the one that is there: null takes a key away, "stopped" stops a container.
    """
    for where, values in changes.items():
        if where == "inventory":
            site.wanted = site.wanted | values
            continue
        target = site if where == "site" else site.boxes[where]
        for key, value in values.items():
            assert hasattr(target, key), f"{where} has no {key}"
            current = getattr(target, key)
            if isinstance(current, dict):
                value = {
                    k: [current[k][0], False, current[k][2]] if v == "stopped" else v
                    for k, v in value.items()
                }
                value = {k: v for k, v in {**current, **value}.items() if v is not None}
            setattr(target, key, value)


def build_scenario_site(scenario):
    base = inventory_of(scenario.get("hosts", 3), **scenario.get("inventory", {}))
    site = Site(base)
    apply_site_changes(site, scenario.get("before", {}))
    if scenario["start"] == "deployed":
        deploy(site, scenario.get("deployed_hosts"))
    apply_site_changes(site, scenario.get("changes", {}))
    return site


def plan_scenario(scenario):
    site = build_scenario_site(scenario)
    fleet, facts = site.fleet, site.facts()
    task = scenario.get("task", "deploy")
    try:
        if task == "deploy":
            return list(
                format_plan_lines(
                    plan_deployment(facts, replace_network=scenario.get("replace_network", False))
                )
            )
        assert task == "destroy"
        if fleet.in_swarm:
            return list(format_plan_lines(plan_site_teardown(site)))
        plan = plan_teardown(facts)
        return [*format_plan_lines(plan), *format_plan_lines(plan_unused_tunnel_removal(facts, plan))]
    except FleetError as e:
        return [f"refused: {line}" for error in e.failures for line in str(error).splitlines()]
    except OverweaveError as e:
        return [f"refused: {line}" for line in str(e).splitlines()]


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_scenario_plan_matches_golden_file(path):
    scenario = json.loads(path.read_text())
    found = plan_scenario(scenario)
    if os.environ.get("OVERWEAVE_GOLDEN") == "write":
        path.write_text(json.dumps(scenario | {"plan": found}, indent=2, ensure_ascii=False) + "\n")
    assert found == json.loads(path.read_text())["plan"]


def converge_site(site):
    """Plan and apply until the plan is empty, and return the plans."""
    plans = []
    while left := plan_deployment(site.facts(), replace_network=True):
        plans.append(left)
        assert len(plans) <= MAX_PLAN_ROUNDS, [list(format_plan_lines(p)) for p in plans]
        site.carry_out(left)
    return plans


@pytest.mark.parametrize(("count", "servers"), [(1, 1), (2, 1), (3, None), (3, 3), (5, 3), (25, 5)])
def test_fresh_hosts_are_fully_deployed_by_a_single_plan(count, servers):
    site = Site(make_inventory_with_servers(count, servers))
    assert len(converge_site(site)) == 1


def test_secret_files_are_written_before_their_readers_start():
    site = make_deployed_site()
    for box in site.boxes.values():
        box.secret_files = {}
        box.containers["app"] = ["busybox:1.36", True, {}]
    site.granted, site.issued = False, {}
    converge_site(site)


@pytest.mark.parametrize(("count", "servers"), [(1, 1), (3, 1), (3, 3), (5, 3)])
def test_cluster_store_as_systemd_service_is_fully_deployed_by_a_single_plan(count, servers):
    site = Site(inventory_of(count, store={"run_as": "service", "servers": servers}))
    assert len(converge_site(site)) == 1


@pytest.mark.parametrize("servers", [1, 3])
def test_store_moves_between_container_and_service_without_engine_restart(servers):
    forms = ({"image": "consul:1.8.7", "servers": servers}, {"run_as": "service", "servers": servers})
    site = make_deployed_site(inventory_of(5, store=forms[0]))
    for wanted in reversed(forms):
        site.wanted = site.wanted | {"store": wanted}
        (plan,) = converge_site(site)
        assert not any(isinstance(step, RestartEngine) for step in plan.steps)
        assert ("consul:1.8.7" in site.boxes["host1"].images) == ("image" in wanted)


SWARM_SETTINGS = {"backend": "swarm", "store": {}}


@pytest.mark.parametrize("count", [1, 2, 3, 4, 11])
def test_swarm_deploys_in_single_plan_without_engine_restart(count):
    site = Site(inventory_of(count, **SWARM_SETTINGS))
    (plan,) = converge_site(site)
    assert not any(isinstance(step, RestartEngine) for step in plan.steps)


def init_foreign_swarm(site, host):
    """Give one host a swarm that existed before any deployment."""
    box = site.boxes[host]
    site.nodes = {"n1": {"name": box.hostname, "role": "manager"}}
    box.member = {"state": "active", "node": "n1", "address": box.address, "manager": True}
    box.networks |= {"docker_gwbridge": []}
    site.shared = {"ingress": ["overlay", "swarm", ["10.0.0.0/24"], {}, False]}


@pytest.mark.parametrize("count", [1, 3, 4])
@pytest.mark.parametrize("of", ["", "host1", "last"])
def test_swarm_teardown_restores_hosts_and_keeps_preexisting_swarm(count, of):
    site = Site(inventory_of(count, **SWARM_SETTINGS))
    if of:
        init_foreign_swarm(site, f"host{count}" if of == "last" else of)
    before, nodes = site.facts(), dict(site.nodes)
    converge_site(site)
    assert site.facts() != before
    site.carry_out(plan_site_teardown(site))
    assert (site.facts(), site.nodes) == (before, nodes)
    assert not plan_site_teardown(site)


def plan_site_teardown(site):
    return make_teardown(SimpleNamespace(fleet=site.fleet), site.facts())


@pytest.mark.parametrize(("first", "then"), [(1, 3), (1, 5), (3, 1), (3, 5), (5, 3)])
def test_changing_manager_count_keeps_quorum(first, then):
    site = make_deployed_site(inventory_of(6, **SWARM_SETTINGS, swarm={"managers": first}))
    site.wanted = site.wanted | {"swarm": {"managers": then}}
    converge_site(site)
    assert [node["role"] for node in site.nodes.values()].count("manager") == then


@given(
    st.dictionaries(
        st.sampled_from(["down", "no images", "no anchor", "anchor stopped", "probe left", "user container"]),
        st.sets(st.sampled_from(["host1", "host2", "host3"]), min_size=1, max_size=2),
    ),
    st.sampled_from(["", "network gone", "network differs", "clean"]),
    st.sampled_from([1, 3]),
)
def test_damaged_swarm_converges_and_keeps_user_containers(damages, more, managers):
    wanted = inventory_of(3, **SWARM_SETTINGS, swarm={"managers": managers})
    site = Site(wanted) if more == "clean" else make_deployed_site(wanted)
    for kind, hosts in damages.items():
        # While no manager runs, nobody knows what to do.
        few = hosts - {"host1"} if managers == 1 else sorted(hosts)[:1]
        for name in sorted(few if kind == "down" and more != "clean" else hosts):
            damage_host(site, kind, site.boxes[name])
    if more == "network gone":
        site.shared = {n: network for n, network in site.shared.items() if n != "overweave"}
    elif more == "network differs":
        site.shared["overweave"] = ["overlay", "swarm", ["10.99.0.0/16"], {}]
    converge_site(site)
    users = [name for box in site.boxes.values() for name in box.containers if name == "web"]
    assert len(users) == len(damages.get("user container", ())), "what users run is never removed"


def make_inventory_with_servers(hosts, servers):
    wanted = inventory_of(hosts)
    return wanted | {"store": wanted["store"] | {"servers": servers}}


DAMAGE = st.dictionaries(
    st.sampled_from(
        [
            "down", "flags lost", "drop-in lost", "drop-in changed", "unregistered", "silent", "stray",
            "no images", "no anchor", "anchor stopped", "probe left", "user container",
        ]
    ),
    st.sets(st.sampled_from(["host1", "host2", "host3"]), min_size=1),
)  # fmt: skip


def damage_host(site, kind, box):
    anchors = [n for n in box.containers if n.startswith("overweave-anchor")]
    match kind:
        case "down":
            box.running = False
        case "flags lost":
            box.arguments = box.arguments[:3]
        case "drop-in lost":
            box.drop_in = ""
        case "drop-in changed":
            box.drop_in += "# edited\n"
        case "unregistered":
            box.registered = False
        case "silent":
            box.gossips = False
        case "stray":
            box.stray_threads = 2
        case "no images":
            box.images = []
        case "no anchor":
            for name in anchors:
                del box.containers[name]
        case "anchor stopped":
            for name in anchors:
                box.containers[name][1] = False
        case "probe left":
            box.containers["overweave-probe-1"] = ["busybox:1.36", True, {"io.overweave.probe": "1"}]
        case "user container":
            box.containers["web"] = ["nginx", True, {}]


@pytest.mark.parametrize("is_gone", [False, True])
def test_deploy_needs_second_plan_if_docker_and_its_consul_server_are_both_down(is_gone):
    wanted = make_inventory_with_servers(3, 3)
    site = make_deployed_site(wanted)
    box = site.boxes["host1"]
    box.running = False
    if is_gone:
        del box.containers["consul"]
    else:
        box.containers["consul"][1] = False
    assert len(converge_site(site)) > 1


@given(
    DAMAGE,
    st.sampled_from(["", "store stopped", "store gone", "network gone", "network differs", "clean"]),
    st.sampled_from(
        [[["host1", "host2", "host3"]], [["host1"], ["host2", "host3"]], [["host1"], ["host2"], ["host3"]]]
    ),
    st.sampled_from([1, 3]),
)
def test_redeploy_repairs_damaged_consul_fleet_and_keeps_user_containers(damages, more, islands, servers):
    wanted = make_inventory_with_servers(3, servers)
    site = Site(wanted) if more == "clean" else make_deployed_site(wanted)
    site.islands = islands
    for kind, hosts in damages.items():
        for name in sorted(hosts):
            damage_host(site, kind, site.boxes[name])
    store = site.boxes["host1"].containers
    if more == "store stopped":
        store["consul"][1] = False
    elif more == "store gone":
        del store["consul"]
    elif more == "network gone":
        site.shared = {}
    elif more == "network differs":
        site.shared["overweave"] = ("overlay", "global", ["10.99.0.0/16"], {})
    converge_site(site)
    users = [name for box in site.boxes.values() for name in box.containers if name == "web"]
    assert len(users) == len(damages.get("user container", ())), "what users run is never removed"


@pytest.mark.parametrize(
    ("box", "network"),
    [("host1", {}), ("host1", {"overweave": ["10.211.0.0/16"]}), ("host2", {"overweave": ["10.211.0.0/16"]})],
)
def test_plan_after_network_replacement_is_empty(box, network):
    """`deploy` plans again without --replace-network: a refusal then would come after changes."""
    site = make_deployed_site()
    site.shared = {} if network else {"overweave": ("overlay", "global", ["10.99.0.0/16"], {})}
    site.boxes[box].networks |= network
    for other in site.boxes.values():
        other.containers = {n: c for n, c in other.containers.items() if n == "consul"}
    site.carry_out(plan_deployment(site.facts(), replace_network=True))
    assert not plan_deployment(site.facts())


def test_predeployment_images_and_networks_are_recorded_only_once_docker_runs():
    """Else a teardown takes away images and networks that the host had before."""
    site = Site()
    site.boxes["host2"].images = ["busybox:1.36"]
    site.boxes["host2"].running = False
    site.carry_out(plan_deployment(site.facts()))
    converge_site(site)
    assert site.boxes["host2"].before.images == {"busybox:1.36"}
    assert "bridge" in site.boxes["host2"].before.networks


def test_systemd_drop_in_folder_created_by_deploy_is_not_recorded_as_preexisting():
    """Else a teardown leaves it behind, empty."""
    site = Site()
    site.boxes["host1"].running = False
    converge_site(site)
    assert site.boxes["host1"].before.drop_in_folder is False


def test_multiple_refusals_are_combined_in_single_error():
    site = Site()
    site.boxes["host2"].member = {"state": "active"}
    site.wanted["backend"] = "consul"
    site.boxes["host2"].hostname = site.boxes["host1"].hostname
    with pytest.raises(FleetError) as caught:
        plan_deployment(site.facts())
    assert caught.value.exit_code == 4
    assert str(caught.value) == (
        "host1 and host2 both have the host name 'host1': engines tell each other apart by host name\n"
        "  -> give each its own name: `hostnamectl set-hostname NAME` (docker/classicswarm#1573)\n"
        "host2: the engine is in swarm mode, which forbids a cluster store\n"
        "  -> use it: `--backend swarm`; or, if nobody needs that swarm, `docker swarm leave` there"
    )


def test_missing_advertise_interface_on_all_hosts_is_refused():
    site = make_deployed_site()
    site.wanted = site.wanted | {
        "hosts": {n: h | {"advertise": "eth9"} for n, h in site.wanted["hosts"].items()}
    }
    with pytest.raises(FleetError, match=r"^host1: there is no interface eth9\n  -> it has: eth0\nhost2: "):
        plan_deployment(site.facts())


def test_partial_teardown_refusal_names_other_engines_using_store():
    site = make_deployed_site()
    nodes = frozenset({"10.0.0.11:2376", "10.0.0.12:2376"})
    assert store.check_no_foreign_engines(site.facts(), frozenset()) == [], (
        "each is known by what its engine announces"
    )
    site.wanted = site.wanted | {"hosts": {n: site.wanted["hosts"][n] for n in ("host1", "host2")}}
    assert [str(e) for e in findings_to_refusals(store.check_no_foreign_engines(site.facts(), nodes))] == [
        "other engines use this store: 10.0.0.13:2376\n"
        "  -> name all hosts of the overlay: these engines would lose their overlay with the store"
    ]
    assert store.check_no_foreign_engines(site.facts(), nodes | {"10.0.0.13:2376"}) == []
    assert store.check_no_foreign_engines(Site().facts(), frozenset()) == []


def test_teardown_of_cluster_store_overlay_restores_original_host_state():
    site = Site()
    site.boxes["host2"].images = ["busybox:1.36", "nginx:1"]
    site.boxes["host3"].drop_in_folder = True
    before = site.facts()
    site.carry_out(plan_deployment(before))
    assert site.facts() != before
    teardown = plan_teardown(site.facts())
    vacated = list_vacated_hosts(site.facts(), site.fleet.names, teardown)
    guard_removal = plan_guard_removal(site.facts(), site.fleet.names, vacated, teardown)
    site.carry_out(teardown)
    site.carry_out(guard_removal)
    for box in site.boxes.values():
        assert box.started == 3
        box.started = 1
        box.registered = box.gossips = True
    assert site.facts() == before
    assert not plan_teardown(site.facts())
