"""Tests how gossip partitions are found, and that the remedies heal them under memberlist's own rules."""

from __future__ import annotations

from ipaddress import IPv4Address

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.contract.gossip import Memberlist

from overweave.agent.gossip.memberlist import ALIVE, GossipMember
from overweave.remote.gossip.islands import (
    GossipView,
    find_gossip_partitions,
    find_unseen_peers,
    plan_member_pushes,
)

DEAD = 2


def make_address(name):
    return IPv4Address(f"10.0.0.{ord(name)}")


def make_views(**seen):
    """Build each engine's view of the members from a short notation.

    With a="bc", a sees b and c alive. With a="b!c", a considers c, after the mark, dead.
    """
    views = {}
    for name, others in seen.items():
        alive, _, dead = others.partition("!")
        members = [GossipMember(n, make_address(n), 7946, 1, ALIVE) for n in name + alive]
        members += [GossipMember(n, make_address(n), 7946, 4, DEAD) for n in dead]
        views[name] = GossipView(make_address(name), tuple(members))
    return views


@pytest.mark.parametrize(
    ("views", "groups", "missing"),
    [
        (make_views(), [], {}),
        (make_views(a=""), [("a",)], {}),
        (make_views(a="b", b="a"), [("a", "b")], {}),
        (make_views(a="", b=""), [("a",), ("b",)], {"a": ("b",), "b": ("a",)}),
        (make_views(a="b", b=""), [("a",), ("b",)], {"b": ("a",)}),
        (make_views(a="!b", b="a"), [("a",), ("b",)], {"a": ("b",)}),
        (make_views(a="b", b="ac", c="b"), [("a", "b", "c")], {"a": ("c",), "c": ("a",)}),
        (
            make_views(a="b", b="a", c="de", d="ce", e="cd"),
            [("c", "d", "e"), ("a", "b")],
            {"a": ("c", "d", "e"), "b": ("c", "d", "e"), "c": ("a", "b"), "d": ("a", "b"), "e": ("a", "b")},
        ),
        (make_views(a="bx", b="ax"), [("a", "b")], {}),
        (make_views(b="a", a="b", d="c", c="d"), [("b", "a"), ("d", "c")], None),
    ],
    ids=[
        "nobody", "alone", "whole", "two alone", "one way", "buried", "a chain", "two and three",
        "strangers don't count", "order of the fleet",
    ],
)  # fmt: skip
def test_gossip_partitions_and_missing_peers_are_derived_from_each_hosts_member_list(views, groups, missing):
    assert find_gossip_partitions(views) == groups
    if missing is not None:
        assert find_unseen_peers(views) == missing


def test_gossip_repair_sends_each_host_its_missing_peers_as_they_describe_themselves():
    views = make_views(a="b", b="a", c="")
    member_c = views["c"].members[0]
    assert plan_member_pushes(views) == {
        "a": (member_c,),
        "b": (member_c,),
        "c": (views["a"].members[0], views["b"].members[0]),
    }


def test_gossip_repair_overrides_dead_member_by_alive_entry_with_higher_incarnation():
    assert plan_member_pushes(make_views(a="!b", b="a")) == {
        "a": (GossipMember("b", make_address("b"), 7946, 5, ALIVE),)
    }


def test_gossip_repair_does_not_announce_host_that_is_absent_from_its_own_member_list():
    views = {
        "a": GossipView(make_address("a"), ()),
        "b": GossipView(make_address("b"), (GossipMember("b", make_address("b"), 1, 1, ALIVE),)),
    }
    assert plan_member_pushes(views) == {"a": views["b"].members}


def test_fully_connected_gossip_needs_no_remedy():
    assert plan_member_pushes(make_views(a="bc", b="ac", c="ab")) == {}


@given(st.data())
def test_remedies_heal_any_gossip_partition(data):
    names = "abcdefgh"[: data.draw(st.integers(1, 8))]
    engines = {n: Memberlist(n, make_address(n), incarnation=data.draw(st.integers(0, 5))) for n in names}
    for engine in engines.values():
        for other in names:
            state = data.draw(st.sampled_from([None, None, ALIVE, DEAD, 3]))
            if other != engine.name and state is not None:
                incarnation = data.draw(st.integers(0, 9))
                engine.known[other] = GossipMember(other, make_address(other), 7946, incarnation, state)

    def views():
        return {n: GossipView(e.address, e.members()) for n, e in engines.items()}

    for _ in range(2):
        for name, members in plan_member_pushes(views()).items():
            engines[name].merge(members)
        for engine in engines.values():
            for other in engine.seen():
                # What a later push/pull or broadcast among those who see each other does.
                engines[other].merge(engine.members())
                engine.merge(engines[other].members())
    assert find_unseen_peers(views()) == {}
