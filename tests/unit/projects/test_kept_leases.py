"""A lease outlasts a reconnection of its container."""

import pytest

from overweave.agent.model.addresses import make_empty_survey
from overweave.agent.model.placement import make_empty_record
from overweave.projects.addresses.fleet import FleetAddresses
from overweave.projects.addresses.leases import Leases

ADDRESS = "10.0.1.5"
LEASE = {"service": "web", "host": "a", "container": "old", "address6": "", "changed": 1}


@pytest.mark.parametrize(("container", "leased"), [("old", [ADDRESS]), ("new", [])])
def test_asked_address_is_the_users_choice_only_in_another_container(container, leased):
    """When a node joins its swarm again, its containers ask for the addresses that Docker had chosen."""
    endpoint = {"container": container, "project": "shop", "service": "web", "holds_for": ""}
    endpoint |= {"address": ADDRESS, "address6": "", "is_asked": True, "is_client": True}
    survey = make_empty_survey() | {
        "networks": {"net": {"span": "10.0.1.0/24", "endpoints": [endpoint]}},
        "books": {"shop": {"net": {ADDRESS: LEASE | {"is_pin": False, "is_idle": False}}}},
    }
    found = Leases(
        FleetAddresses({"a": survey}, 2), "shop", make_empty_record()["placement"], "net", skips_hosts=False
    )
    assert [address for address, lease in found.leases.items() if not lease["is_pin"]] == leased
