"""Which leases a project keeps, and which address a new container gets."""

import pytest

from overweave.agent.model.addresses import make_empty_survey
from overweave.agent.model.placement import make_empty_record
from overweave.projects.addresses.fleet import FleetAddresses
from overweave.projects.addresses.leases import Leases

SUBNET = "10.0.1.0/29"
POOL = FIRST, SECOND, LAST = "10.0.1.6", "10.0.1.5", "10.0.1.4"
"""The addresses for pins, in the order in which they are given out."""
BEFORE_RUN, BEGAN, DURING_RUN, NOW = 1, 2, 3, 4


def make_lease(service="web", **more):
    lease = {"service": service, "host": "a", "container": "old", "address6": "", "changed": BEFORE_RUN}
    return lease | {"is_pin": True, "is_idle": True} | more


def make_endpoint(container, address="", **more):
    endpoint = {"container": container, "project": "shop", "service": "web", "holds_for": ""}
    is_running = bool(address)
    return endpoint | {"address": address, "address6": "", "is_asked": False, "is_client": is_running} | more


def make_leases(endpoints, books, *, fixed=(), skips_hosts=False):
    """Return the leases of the project shop, whose service web is placed on the only host that answers."""
    network = {"is_overlay": True, "dynamic6": "", "reserved": [], "endpoints": endpoints}
    survey = make_empty_survey() | {
        "networks": {"net": network | dict.fromkeys(("span", "subnet", "dynamic"), SUBNET)},
        "books": {project: {"net": leases} for project, leases in books.items()},
    }
    placement = make_empty_record()["placement"] | {"services": {"web": ["a"]}}
    fleet = FleetAddresses({"a": survey}, NOW)
    return Leases(fleet, "shop", placement, "net", fixed=fixed, skips_hosts=skips_hosts)


def grant_address(books, others=(), **more):
    """Return the address that a new container of web gets; None if it gets none."""
    leases = make_leases([make_endpoint("new"), *others], books, **more)
    pin = leases.grant_address({"container": "new", "network": "net", "inherited": ""}, BEGAN)
    return pin and pin["address"]


@pytest.mark.parametrize(
    ("situation", "granted"),
    [
        pytest.param({"books": {}}, FIRST, id="nobody"),
        pytest.param({"books": {"blog": {FIRST: make_lease()}}}, SECOND, id="idle in another project"),
        pytest.param(
            {"books": {"blog": {FIRST: make_lease(is_idle=False, host="skipped")}}},
            SECOND,
            id="in use by another project, out of sight",
        ),
        pytest.param({"books": {"shop": {FIRST: make_lease("db")}}}, SECOND, id="idle in another service"),
        pytest.param(
            {"books": {}, "others": [make_endpoint("stranger", FIRST, project="", service="")]},
            SECOND,
            id="a container of no project",
        ),
        pytest.param({"books": {}, "fixed": [FIRST]}, SECOND, id="chosen by the user"),
        pytest.param({"books": {"blog": dict.fromkeys(POOL, make_lease())}}, None, id="all are leased"),
    ],
)
def test_new_container_gets_no_address_of_somebody_else(situation, granted):
    assert grant_address(**situation) == granted


@pytest.mark.parametrize(
    ("left", "others_have", "skips_hosts", "granted"),
    [
        (BEFORE_RUN, [], False, LAST),
        (BEFORE_RUN, [], True, FIRST),
        (BEFORE_RUN, [FIRST, SECOND], True, None),
        (DURING_RUN, [], False, FIRST),
        (DURING_RUN, [FIRST, SECOND], False, LAST),
        (DURING_RUN, [FIRST, SECOND], True, None),
    ],
)
def test_service_gets_its_idle_address_back_only_if_all_hosts_answer(left, others_have, skips_hosts, granted):
    """A client on a skipped host would go on sending that address to another replica."""
    books = {"shop": {LAST: make_lease(changed=left)}, "blog": dict.fromkeys(others_have, make_lease())}
    assert grant_address(books, skips_hosts=skips_hosts) == granted


@pytest.mark.parametrize(("container", "leased"), [("old", [FIRST]), ("new", [])])
def test_asked_address_is_the_users_choice_only_in_another_container(container, leased):
    """When a node joins its swarm again, its containers ask for the addresses that Docker had chosen."""
    books = {"shop": {FIRST: make_lease(is_pin=False, is_idle=False)}}
    found = make_leases([make_endpoint(container, FIRST, is_asked=True)], books)
    assert [address for address, lease in found.leases.items() if not lease["is_pin"]] == leased
