"""Backends that were written against a released interface answer today's, and the other way round."""

import pytest
from tests.golden.site import Site, inventory_of

from overweave.overlay import backend as released
from overweave.overlay.driver.backend import OverlayDriverBackend
from overweave.overlay.interface.lookup import describe_control_plane, list_needs


class OldChecks(released.Checks):
    not_joined = "is in no mesh"

    def ports(self, facts):
        return (*super().ports(facts), "a port")

    def needs_boot_unit(self, host):
        return host.name == "host2"

    def vnis(self, facts):
        raise AssertionError("nobody asked")


class OldStatus(released.Status):
    def summary(self, facts):
        return f"mesh: {super().summary(facts)}"


@pytest.mark.parametrize("base", [released.Backend, OverlayDriverBackend])
def test_overridden_members_of_released_backend_take_effect(base):
    class Old(base):
        scope, noun, attachable = "swarm", "mesh", True
        checks, status = OldChecks(), OldStatus()
        is_member = plan_deploy = removal = None

        def hides_networks(self, facts):
            return not super().hides_networks(facts)

    old, facts = Old(), Site(inventory_of(2)).facts()
    released.adapt_released_backend(old)
    traits, state, needs = old.traits, old.describe(facts), old.checks.list_needs(facts)
    assert (traits.noun, traits.attachable, traits.ipv6, traits.not_joined) == (
        "mesh",
        True,
        False,
        "is in no mesh",
    )
    assert (state.summary, state.hides_networks, state.down) == ("mesh: 0 of 2 engines take part", True, "")
    assert (needs.ports, needs.needs_boot_unit, needs.logs_pings) == (("a port",), {"host2"}, set())
    assert (needs.conditions, old.list_hosts_showing(facts, "any")) == (set(), {"host1", "host2"})


def test_runbook_reads_released_members_of_built_in_backend():
    facts = Site(inventory_of(2)).facts()
    backend = released.backend_of(facts.fleet)
    assert (backend.noun, backend.checks.engines_register, backend.status.words.gossip) == (
        "store",
        True,
        True,
    )
    assert backend.status.down(facts) == describe_control_plane(facts).down == "the store does not answer"
    assert backend.checks.ports(facts) == list_needs(facts).ports != ()
    assert backend.checks.conditions(facts.fleet) == {"store"}
    assert backend.checks.needs_boot_unit(facts.hosts["host1"]) is False
