"""Tests of how subnet slices are assigned to hosts, based only on the hosts' settings."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of

from overweave.agent.model.routed_bgp import BgpConfig, Router
from overweave.agent.model.routed_config import parse_routed_config
from overweave.backends.routed import preflight
from overweave.backends.routed.deploy import (
    RoutedPlanner,
    plan_deployment,
    render_agent_files,
    resolve_routed_settings,
)
from overweave.backends.routed.facts.bgp import BgpFacts
from overweave.backends.routed.facts.routed import CONFIG, LEDGER, RoutedFacts
from overweave.backends.routed.network import build_network_spec
from overweave.backends.routed.removal import _plan_member_removal
from overweave.backends.routed.slices import choose_slice_length
from overweave.network.planning.anchor import build_anchor_spec, make_anchor_name
from overweave.remote.facts.docker.engine import Container, NetworkFact
from overweave.remote.steps import RemoveContainer, RunContainer

SITE = Site(inventory_of(6)).facts()


def make_routed_facts(configs, *numbers, subnet="10.211.0.0/16", **settings):
    names = [f"host{number}" for number in numbers]
    bgp = BgpFacts() if "bgp" in settings else None
    hosts = {
        name: replace(
            SITE.hosts[name],
            parts={RoutedFacts: RoutedFacts(name in configs, config=configs.get(name), bgp=bgp)},
        )
        for name in names
    }
    fleet = replace(SITE.fleet, backend="routed", hosts=tuple(map(SITE.fleet.host, names)), **settings)
    fleet = replace(fleet, network=replace(fleet.network, subnet=IPv4Network(subnet)))
    return replace(SITE, fleet=resolve_routed_settings(fleet, hosts), hosts=hosts)


def read_agent_files(files):
    return parse_routed_config(files[CONFIG], files[LEDGER])


def deploy_configs(configs, *numbers, **more):
    """Return every host's config after a deployment to the hosts with these ``numbers``."""
    plan = RoutedPlanner(make_routed_facts(configs, *numbers, **more))
    files = {name: render_agent_files(plan.build_host_config(name)) for name in plan.slices.numbers}
    return configs | {name: read_agent_files(its) for name, its in files.items()}


def retire_dead_host(configs, dead, *numbers, **more):
    steps = _plan_member_removal(
        make_routed_facts(configs, *numbers, **more), configs[dead].local_member, dead, retire=True
    )
    return configs | {step.host: read_agent_files(step.files) for step in steps}


def get_slices_by_host(configs):
    return {name: str(config.slices(config.number)[0]) for name, config in configs.items()}


def list_membership_findings(configs, *numbers, **more):
    return [
        (f.severity, f.host, f.seen)
        for f in preflight.check_members(make_routed_facts(configs, *numbers, **more))
    ]


@pytest.mark.parametrize(
    ("prefix", "hosts", "length"),
    [
        (16, 3, 24),
        (16, 128, 24),
        (16, 129, 25),
        (16, 500, 26),
        (8, 3, 22),
        (20, 3, 24),
        (24, 3, 27),
        (24, 12, 28),
    ],
)
def test_per_host_subnet_size_leaves_room_for_twice_as_many_hosts(prefix, hosts, length):
    assert choose_slice_length(IPv4Network(("10.0.0.0", prefix)), hosts) == length


def test_per_host_subnets_stay_the_same_when_hosts_are_reordered_or_added():
    first = deploy_configs({}, 1, 2, 3)
    assert get_slices_by_host(first) == {f"host{n}": f"10.211.{n}.0/24" for n in (1, 2, 3)}
    assert deploy_configs(first, 3, 1, 2) == deploy_configs(first, 2) == first
    more = deploy_configs(first, 5, 3, 2, 1)
    assert get_slices_by_host(more) == get_slices_by_host(first) | {"host5": "10.211.4.0/24"}
    assert {config.serial for config in more.values()} == {2}


def test_new_machine_at_same_address_gets_same_container_subnet():
    first = deploy_configs({}, 1, 2, 3)
    assert deploy_configs({name: first[name] for name in ("host1", "host3")}, 1, 2, 3) == first


def test_adding_host_is_refused_if_an_existing_member_is_missing_from_host_list():
    assert list_membership_findings(deploy_configs({}, 1, 2, 3), 1, 2, 4) == [
        ("error", "", "the network changes, and host3 would not learn of that")
    ]


def test_only_the_host_list_of_a_bgp_network_changes_while_a_host_is_down():
    bgp = BgpConfig(65001, (Router("10.0.0.254", 65000),), ("192.0.2.0/24",))
    configs = deploy_configs({}, 1, 2, 3, bgp=bgp)
    assert list_membership_findings(configs, 1, 2, 4, bgp=bgp, skip_unreachable=True) == []
    for changed in (bgp._replace(admitted=()), bgp._replace(asn=65002), BgpConfig()):
        assert list_membership_findings(configs, 1, 2, bgp=changed, skip_unreachable=True) == [
            ("error", "", "the network changes, and host3 would not learn of that")
        ]


def test_dead_hosts_subnet_stays_reserved_and_is_given_back_when_it_returns():
    configs = deploy_configs(retire_dead_host(deploy_configs({}, 1, 2, 3), "host2", 1, 3), 1, 3, 4)
    assert get_slices_by_host(configs)["host4"] == "10.211.4.0/24"
    back = deploy_configs(configs, 1, 2, 3, 4)
    assert (get_slices_by_host(back)["host2"], back["host1"].retired) == ("10.211.2.0/24", ())


def test_dead_hosts_subnet_is_reused_if_none_is_free_and_its_rejoin_is_then_refused():
    small = {"subnet": "10.211.0.0/26"}
    full = deploy_configs({}, 1, 2, 3, 4, **small)
    assert list_membership_findings(full, 1, 2, 3, 4, 5, **small) == [
        ("error", "host5", "no slice is left for it: 10.211.0.0/26 has 4 of /28")
    ]
    configs = retire_dead_host(full, "host2", 1, 3, 4, **small)
    ((severity, _, seen),) = list_membership_findings(configs, 1, 3, 4, 5, **small)
    assert (severity, "the slice of host2" in seen) == ("warning", True)
    assert list_membership_findings(deploy_configs(configs, 1, 3, 4, 5, **small), 1, 2, 3, 4, 5, **small) == [
        ("error", "host2", "its slice 10.211.0.32/28 is that of host5 now")
    ]


@pytest.mark.parametrize(
    ("answering", "may_add"), [((2, 3, 4), True), ((1, 2), True), ((3, 4), False), ((1,), False)]
)
def test_adding_host_needs_majority_while_members_are_down(answering, may_add):
    facts = make_routed_facts(deploy_configs({}, 1, 2, 3, 4), *answering, 5)
    facts = facts.with_fleet(replace(facts.fleet, skip_unreachable=True))
    assert (list(preflight.check_members(facts)) == []) is may_add
    assert RoutedPlanner(facts).slices.numbers["host5"] == 5


@pytest.mark.parametrize("away", ["host1", "host3"])
def test_host_that_has_missed_a_smaller_mtu_gets_it(away):
    first = deploy_configs({}, 1, 2, 3)
    configs = {n: c if n == away else c._replace(mtu=1350, serial=c.serial + 1) for n, c in first.items()}
    facts = make_routed_facts(configs, 1, 2, 3)
    hosts = {}
    for name, host in facts.hosts.items():
        spec = build_network_spec(facts.fleet, configs[name], host.engine, 50)
        subnets = tuple(pool["Subnet"] for pool in spec["IPAM"]["Config"])
        network = NetworkFact(
            name, spec["Name"], "bridge", "local", subnets, spec["Options"], labels=spec["Labels"]
        )
        labels = build_anchor_spec(facts.fleet, host)["Labels"]
        anchor = Container(make_anchor_name(facts.fleet, name), "busybox", True, labels, (spec["Name"],))
        hosts[name] = replace(host, engine=replace(host.engine, networks=(network,), containers=(anchor,)))
    plan = RoutedPlanner(replace(facts, hosts=hosts))
    assert [(step.host, step.why) for step in plan.removals] == [(away, "MTU 1450, wanted 1350")]
    assert plan.shared.mtu == 1350
    # `add-host` refuses a plan that touches the anchors of other hosts.
    steps = (s for s in plan_deployment(plan.facts).steps if isinstance(s, RemoveContainer | RunContainer))
    assert [(step.host, type(step)) for step in steps] == [(away, RemoveContainer), (away, RunContainer)]
