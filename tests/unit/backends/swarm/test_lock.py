"""Managers that wait for the swarm's unlock key: who can open them, and what is said where nobody can."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of, lines
from tests.golden.test_plans import deployed

from overweave.backends.swarm import managers
from overweave.backends.swarm.deploy import deployment
from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.remote.facts.swarm.nodes import Cluster
from overweave.remote.steps import ChangeAutolock

ALL = ("host1", "host2", "host3")


@pytest.fixture
def site():
    return deployed(inventory_of(3, backend="swarm", store={}, swarm={"managers": 3}))


def facts_of(site, *waiting, autolock=True):
    for name in waiting:
        site.boxes[name].member = {"state": "locked"}
    facts = site.facts()
    if facts.swarm is None:
        return facts
    return replace(facts, swarm=replace(facts.swarm, cluster=Cluster(autolock=autolock)))


def refused(make, *given):
    with pytest.raises(Refused) as caught:
        make(*given)
    return str(caught.value)


def test_one_that_is_not_locked_tells_the_key(site):
    facts = facts_of(site, "host1")
    assert managers.locked_managers(facts) == ["host1"]
    assert list(lines(managers.plan_unlock(facts))) == [
        "-- locked managers",
        "host1: unlock its manager with the key from host2 (it was locked since its engine started)",
    ]


def test_where_all_are_locked_a_key_that_was_kept_opens_them(site):
    facts = facts_of(site, *ALL)
    assert refused(managers.plan_unlock, facts) == (
        "the managers on host1, host2, host3 are locked, and no other manager here can give their key\n"
        "  -> `fab unlock-swarm --key FILE` with the key that was kept; or name one that is not locked"
    )
    plan = managers.plan_unlock(facts, Secret("SWMKEY-1-x"))
    assert [(s.host, s.via, s.key.reveal()) for s in plan.steps] == [(n, "", "SWMKEY-1-x") for n in ALL]
    assert "SWMKEY" not in f"{plan} {plan.digest}"


def test_where_none_is_locked_nothing_is_to_be_done(site):
    assert not managers.plan_unlock(facts_of(site))
    assert not managers.plan_unlock(facts_of(site), Secret("SWMKEY-1-x"))


def test_who_knows_the_key(site):
    assert managers.host_that_knows_key(facts_of(site, "host1")) == "host2"
    assert list(lines(managers.plan_key_renewal(facts_of(site)))) == [
        "-- key",
        "host2: renew the swarm's unlock key (it was asked for)",
    ]
    assert refused(managers.host_that_knows_key, facts_of(site, autolock=False)) == (
        "this swarm has no autolock, so there is no unlock key\n"
        "  -> `swarm: autolock: true` in the inventory, and `fab deploy-overlay`"
    )
    assert refused(managers.host_that_knows_key, facts_of(site, *ALL)) == (
        "the managers on host1, host2, host3 are locked, and no other manager was named\n"
        "  -> also name a manager that is not locked: only that one can give the key"
    )


@pytest.mark.parametrize(
    ("wanted", "now", "step"),
    [
        (None, False, None),
        (None, True, None),
        (True, True, None),
        (False, False, None),
        (True, False, "lock the swarm's managers: when they start, they wait for the unlock key"),
        (False, True, "let the swarm's managers start without an unlock key"),
    ],
)
def test_a_deployment_makes_of_it_what_the_inventory_says(site, wanted, now, step):
    if wanted is not None:
        site.wanted = site.wanted | {"swarm": {"managers": 3, "autolock": wanted}}
    plan = deployment(facts_of(site, autolock=now))
    assert [(str(s), s.host) for s in plan.steps] == ([(step, "host1")] if step else [])


def test_a_swarm_that_is_begun_locks_its_managers_at_once():
    site = Site(inventory_of(3, backend="swarm", store={}, swarm={"autolock": True}))
    plan = deployment(site.facts())
    (step,) = (s for s in plan.steps if isinstance(s, ChangeAutolock))
    assert (step.host, step.on, step.why) == ("host1", True, "save the key: `fab swarm-unlock-key FILE`")
