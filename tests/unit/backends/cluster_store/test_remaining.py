"""Tests of finding the former address of a dead host."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.overlay import Overlay

from overweave.backends.cluster_store.facts.consul import ConsulMember
from overweave.backends.cluster_store.remaining import find_advertised_address, find_foreign_engines
from overweave.core.errors import Refused
from overweave.core.model import Access, Host

REMAINING_HOSTS = ("host1", "host2")
AGENT = ConsulMember("web3", "10.0.0.13", "failed", False, "id", "1.8.7")


def make_host3(address, **more):
    return Host("host3", Access(address), **more)


def make_state_without_host3():
    overlay = Overlay()
    overlay.forget("host3")
    return overlay.live()


def test_engines_outside_fleet_are_listed_by_address_with_known_names():
    assert find_foreign_engines(make_state_without_host3(), [AGENT], REMAINING_HOSTS) == {
        "10.0.0.13": {"host3", "web3"}
    }
    assert find_foreign_engines(
        make_state_without_host3(), [replace(AGENT, state="left")], REMAINING_HOSTS
    ) == {"10.0.0.13": {"host3"}}
    without_records = replace(make_state_without_host3(), records=None)
    assert find_foreign_engines(without_records, [], REMAINING_HOSTS)["10.0.0.13"] == {"host3"}, (
        "from the gossip and the boot units"
    )


@pytest.mark.parametrize(
    ("name", "wanted", "given", "address"),
    [
        ("host3", make_host3("10.0.0.13"), "", "10.0.0.13"),
        ("host3", make_host3("10.9.9.9", advertise="10.0.0.13"), "", "10.0.0.13"),
        ("10.0.0.13", None, "", "10.0.0.13"),
        ("host3", make_host3("host3.example"), "", "10.0.0.13"),
        ("other", make_host3("web3"), "", "10.0.0.13"),
        ("host3", make_host3("elsewhere"), "10.7.7.7", "10.7.7.7"),
        ("other", make_host3("10.9.9.9"), "", ""),
    ],
)
def test_dead_host_address_is_found_from_option_inventory_or_name(name, wanted, given, address):
    assert (
        find_advertised_address(name, wanted, {"10.0.0.13": frozenset({"host3", "web3"})}, given) == address
    )


def test_dead_host_address_is_empty_without_candidates():
    assert find_advertised_address("host3", make_host3("host3.example"), {}) == ""


def test_ambiguous_dead_host_address_is_refused_with_candidates():
    known = {"10.0.0.14": frozenset[str](), "10.0.0.13": frozenset({"b", "a"})}
    with pytest.raises(Refused) as caught:
        find_advertised_address("host3", make_host3("host3.example"), known)
    assert str(caught.value) == (
        "host3: the address of the dead host is not known; it may be one of 10.0.0.13 (a, b), 10.0.0.14\n"
        "  -> give the address that the host had: --address ADDRESS"
    )


def test_address_of_replacement_machine_is_not_mistaken_for_that_of_the_dead_host():
    with pytest.raises(Refused):
        find_advertised_address(
            "host9", make_host3("10.9.9.9"), {"10.0.0.13": frozenset({"host3"})}, moved=True
        )
