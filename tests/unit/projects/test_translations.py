"""Where clients send the addresses of a service, and which of their rules count as wrong."""

import json

import pytest
from tests.unit.projects.address_surveys import (
    BEFORE_RUN,
    BEGAN,
    DOCKERS,
    DURING_RUN,
    FIRST,
    LAST,
    SECOND,
    make_endpoint,
    make_fleet,
    make_lease,
    make_leases,
    make_stranger,
)

from overweave.agent.model.addresses import Claim, Target, compose_tables, parse_book
from overweave.fleet.fault import Fault
from overweave.projects.addresses.decisions import AddressDecisions, AddressScope
from overweave.projects.addresses.translations import choose_holders, translate_addresses
from overweave.projects.check.addresses import judge_addresses

IDLE = make_lease()
IN_USE = make_lease(is_idle=False)
UNPINNED = make_lease(is_pin=False)
SERVING = make_endpoint("new", SECOND)
STARTING = make_endpoint("other", LAST, is_ready=False)
HIDDEN = make_endpoint("old", FIRST, is_hidden=True)


def for_good(address):
    return Target(address=address, expires=False)


def for_a_while(address):
    return Target(address=address, expires=True)


def list_targets(leases, *, hides=False):
    translations = translate_addresses(leases, hides=hides)
    return {old: Target(address=new["address"], expires=new["expires"]) for old, new in translations.items()}


@pytest.mark.parametrize(
    ("endpoints", "situation", "target"),
    [
        pytest.param([SERVING], {}, for_good(SECOND), id="the container that serves"),
        pytest.param([STARTING, SERVING], {}, for_good(SECOND), id="rather than one that starts"),
        pytest.param([STARTING], {}, for_good(LAST), id="one that starts, if none serves"),
        pytest.param(
            [SERVING], {"on_b": [make_endpoint("stray", LAST)]}, for_good(SECOND), id="a placed one first"
        ),
        pytest.param([], {"on_b": [SERVING]}, for_good(SECOND), id="or else any"),
        pytest.param([], {}, None, id="nowhere without a container"),
        pytest.param([SERVING | {"service": "db"}], {}, None, id="never to another service"),
        pytest.param([SERVING | {"project": "blog"}], {}, None, id="never to another project"),
        pytest.param([SERVING, make_stranger(FIRST)], {}, None, id="not away from a stranger that has it"),
    ],
)
def test_idle_address_leads_to_the_best_container_of_its_service(endpoints, situation, target):
    leases = make_leases(endpoints, {"shop": {FIRST: IDLE}}, **situation)
    assert list_targets(leases).get(FIRST) == target


def test_idle_address_leads_to_a_container_on_a_skipped_host():
    book = {FIRST: IDLE, SECOND: IN_USE | {"host": "c"}}
    leases = make_leases([], {"shop": book}, placement={"services": {"web": ["c"]}}, skips_hosts=True)
    assert list_targets(leases) == {FIRST: for_good(SECOND)}


def test_two_idle_addresses_lead_to_two_replicas():
    leases = make_leases([SERVING, make_endpoint("other", LAST)], {"shop": {FIRST: IDLE, DOCKERS: UNPINNED}})
    assert {target["address"] for target in list_targets(leases).values()} == {SECOND, LAST}


def test_ipv6_address_is_translated_with_its_companion():
    leases = make_leases(
        [SERVING | {"address6": "fd00::5"}], {"shop": {FIRST: IDLE | {"address6": "fd00::6"}}}
    )
    assert list_targets(leases) == {FIRST: for_good(SECOND), "fd00::6": for_good("fd00::5")}


@pytest.mark.parametrize(
    ("endpoints", "is_updating", "targets"),
    [
        pytest.param([SERVING, STARTING], True, {LAST: for_a_while(SECOND)}, id="not ready in an update"),
        pytest.param([SERVING, STARTING], False, {}, id="not ready at other times"),
        pytest.param([SERVING, HIDDEN], False, {FIRST: for_a_while(SECOND)}, id="hidden by an update"),
        pytest.param([STARTING, HIDDEN], True, {}, id="nothing else serves"),
    ],
)
def test_address_of_a_container_is_translated_only_for_a_while(endpoints, is_updating, targets):
    assert list_targets(make_leases(endpoints, {}), hides=is_updating) == targets


@pytest.mark.parametrize(("is_pin", "target"), [(True, for_good(SECOND)), (False, for_a_while(SECOND))])
def test_address_of_a_leaving_container_is_translated_for_good_only_if_it_is_a_pin(is_pin, target):
    """Until it has a holder, Docker may give the other kind to any container."""
    book = {FIRST: IN_USE | {"is_pin": is_pin}}
    assert list_targets(make_leases([SERVING, HIDDEN], {"shop": book}, leaving=["old"])) == {FIRST: target}


@pytest.mark.parametrize(
    ("client", "new_routes", "is_translated"),
    [
        pytest.param(make_stranger(), "other", True, id="any client"),
        pytest.param(make_stranger(reads_routes=True), "", True, id="a proxy, with the same labels"),
        pytest.param(make_stranger(reads_routes=True), "other", False, id="a proxy, with other labels"),
        pytest.param(make_endpoint("replica", DOCKERS, is_ready=False), "", False, id="a replica"),
    ],
)
def test_hidden_container_is_reached_only_by_clients_that_need_it(client, new_routes, is_translated):
    leases = make_leases([SERVING | {"routes": new_routes}, HIDDEN, client], {})
    translations = {"net": translate_addresses(leases, hides=False)}
    tables = compose_tables("shop", translations, leases.fleet.surveys["a"]["networks"])
    assert (FIRST in tables[client["container"]]) == is_translated


ON_TWO = {"services": {"web": ["a", "b"]}}
WITH_DATA = {"stateful": ["web"]}
FELLOW = make_endpoint("fellow", LAST)


def find_targets(endpoints, book, placement):
    """Return where `FIRST` leads a proxy and an application during an update, while a fellow serves on b."""
    clients = [
        make_stranger(takes_detours=True) | {"container": "proxy"},
        make_stranger(DOCKERS) | {"container": "app"},
    ]
    leases = make_leases([*endpoints, *clients], {"shop": book}, on_b=[FELLOW], placement=placement)
    translations = {"net": translate_addresses(leases, hides=True)}
    tables = compose_tables("shop", translations, leases.fleet.surveys["a"]["networks"])
    return tuple(
        tables[name][FIRST]["address"] if FIRST in tables[name] else None for name in ("proxy", "app")
    )


@pytest.mark.parametrize(
    ("endpoints", "placement", "targets"),
    [
        pytest.param([HIDDEN, SERVING], ON_TWO, (SECOND, SECOND), id="its successor"),
        pytest.param([HIDDEN], ON_TWO, (LAST, None), id="a fellow"),
        pytest.param([HIDDEN], ON_TWO | {"detour_exceptions": ["web"]}, (None, None), id="an exception"),
        pytest.param([HIDDEN], {"services": {"web": ["b"]}}, (LAST, LAST), id="its successor after a move"),
        pytest.param(
            [HIDDEN],
            ON_TWO | {"members": [["db"]], "network_owners": {"db": "web"}},
            (None, None),
            id="it has the namespace of a member",
        ),
    ],
)
def test_only_a_proxy_is_led_from_a_hidden_container_to_another_replica(endpoints, placement, targets):
    assert find_targets(endpoints, {}, placement) == targets


@pytest.mark.parametrize(
    ("endpoints", "before", "now", "targets"),
    [
        pytest.param([SERVING], ON_TWO, ON_TWO, (SECOND, SECOND), id="its successor"),
        pytest.param([SERVING | {"is_ready": False}], ON_TWO, ON_TWO, (LAST, SECOND), id="one that starts"),
        pytest.param([], ON_TWO, {"services": {"web": ["b"]}}, (LAST, None), id="a fellow without mounts"),
        pytest.param([], ON_TWO | WITH_DATA, {"services": {"web": ["b"]}}, (LAST, None), id="one with data"),
        pytest.param([], WITH_DATA, {"services": {"web": ["b"]}}, (LAST, LAST), id="its data has moved"),
    ],
)
def test_only_a_proxy_is_led_from_a_former_address_to_other_data(endpoints, before, now, targets):
    noted = make_leases(
        [make_endpoint("old", FIRST, is_asked=True)], {"shop": {FIRST: IN_USE}}, placement=before
    )
    book = parse_book(json.dumps({"net": noted.leases}))["net"]
    assert find_targets(endpoints, book, before | now) == targets


def follow_places(*places):
    """Return the book after `FIRST` was left on a, and web has then had some hosts in turn."""
    book = {FIRST: IDLE}
    for hosts in places:
        leases = make_leases([], {"shop": book}, placement={"services": {"web": [*hosts]}}).leases
        book = parse_book(json.dumps({"net": leases}))["net"]
    return book


@pytest.mark.parametrize(
    ("places", "target"),
    [
        pytest.param("a ab b", None, id="it got a fellow later"),
        pytest.param("ab a b", LAST, id="it has moved after its fellow left"),
        pytest.param("a b ab", LAST, id="it has moved, and a fellow has come to its former host"),
        pytest.param("a c bc", None, id="it has moved to a host that is away"),
        pytest.param("a c bc b", None, id="it has moved, got a fellow, and left"),
        pytest.param("a bc a", SECOND, id="its move was undone"),
    ],
)
def test_former_address_leads_an_application_only_to_where_its_replica_is_now(places, target):
    hosts = [*places.split()[-1]]
    book = follow_places(*places.split())
    assert find_targets([SERVING] * ("a" in hosts), book, {"services": {"web": hosts}})[1] == target


@pytest.mark.parametrize(("places", "address"), [("a ab", SECOND), ("a ab b", SECOND), ("a b", FIRST)])
def test_former_address_is_not_given_to_another_replica(places, address):
    placement = {"services": {"web": [*places.split()[-1]]}}
    books = {"shop": follow_places(*places.split())}
    leases = make_leases([], books, on_b=[make_endpoint("new")], placement=placement)
    claim = Claim(container="new", network="net", inherited="")
    assert leases.grant_address(claim, BEGAN)["address"] == address


HOLDER = make_stranger(DOCKERS, holds_for="shop", is_client=False)


@pytest.mark.parametrize(
    ("lease", "situation", "hosts"),
    [
        pytest.param(UNPINNED, {}, ["a"], id="on the host of its service"),
        pytest.param(UNPINNED, {"on_b": [HOLDER]}, ["b"], id="where the holder is already"),
        pytest.param(IDLE, {}, [], id="a pin needs none"),
        pytest.param(
            UNPINNED, {"on_b": [make_endpoint("old", DOCKERS)], "leaving": ["old"]}, [], id="still occupied"
        ),
        pytest.param(UNPINNED | {"host": "c"}, {"skips_hosts": True}, [], id="a skipped host may hold it"),
    ],
)
def test_vacant_address_that_docker_has_chosen_gets_a_holder(lease, situation, hosts):
    leases = make_leases([SERVING], {"shop": {DOCKERS: lease}}, **situation)
    assert [host for host, _ in choose_holders(leases)] == hosts


def decide(table, *, book, started=0, web_started=0, others=()):
    """Return the decisions while web serves at `SECOND`, and a client that has ``started`` has a table."""
    book = book | {SECOND: IN_USE | {"container": "new"}}
    web = make_endpoint("new", SECOND, is_asked=True, started=web_started)
    endpoints = [web, make_stranger(started=started), *others]
    fleet = make_fleet(endpoints, {"shop": book}, tables={"stranger": {"shop": table}})
    return AddressDecisions(fleet, "shop", AddressScope())


def list_severities(decided):
    return [fault.finding.severity for fault in judge_addresses(decided)]


DATABASE = make_endpoint("db", LAST, service="db")
REPLICA = make_endpoint("replica", LAST)


@pytest.mark.parametrize(
    ("table", "others", "severities"),
    [
        pytest.param({FIRST: for_good(SECOND)}, [], [], id="the wanted rule"),
        pytest.param({FIRST: for_good(SECOND)}, [REPLICA], [], id="to another replica than wanted"),
        pytest.param({FIRST: for_good(LAST)}, [], ["error"], id="to nobody"),
        pytest.param({FIRST: for_good(LAST)}, [DATABASE], ["error"], id="to another service"),
        pytest.param(
            {FIRST: for_good(SECOND), LAST: for_good(SECOND)}, [REPLICA], ["error"], id="cuts a replica off"
        ),
        pytest.param(
            {FIRST: for_good(SECOND), LAST: for_a_while(SECOND)},
            [DATABASE],
            ["error"],
            id="hides another service",
        ),
        pytest.param({}, [], ["warning"], id="no rule"),
    ],
)
def test_rule_is_wrong_if_it_leads_away_from_the_service(table, others, severities):
    assert list_severities(decide(table, book={FIRST: IDLE}, others=others)) == severities


@pytest.mark.parametrize(
    ("lease", "started", "is_missed"),
    [
        pytest.param(IDLE, BEFORE_RUN - 30, True, id="started before the address was left"),
        pytest.param(IDLE, BEFORE_RUN - 1, False, id="started while it was left"),
        pytest.param(IDLE, BEFORE_RUN + 30, False, id="started afterwards"),
        pytest.param(IN_USE, DURING_RUN - 30, True, id="started before web was recreated by hand"),
        pytest.param(IN_USE, DURING_RUN + 30, False, id="started after that"),
    ],
)
def test_rule_is_missed_only_in_a_client_that_may_remember_the_address(lease, started, is_missed):
    decided = decide({}, book={FIRST: lease}, started=started, web_started=DURING_RUN)
    assert list_severities(decided) == ["warning"] * is_missed


@pytest.mark.parametrize(
    ("table", "lease", "others", "needs_writing"),
    [
        pytest.param({FIRST: for_good(SECOND)}, IDLE, [], False, id="all is as wanted"),
        pytest.param({FIRST: for_a_while(SECOND)}, IDLE, [], True, id="a rule that has to last would expire"),
        pytest.param(
            {FIRST: for_a_while(SECOND)},
            IN_USE,
            [HIDDEN | {"is_asked": True}],
            False,
            id="hidden by an update",
        ),
        pytest.param(
            {FIRST: for_a_while(SECOND)},
            IN_USE,
            [make_endpoint("old", FIRST, is_asked=True)],
            True,
            id="hidden for no reason",
        ),
    ],
)
def test_expiring_rule_is_no_fault_but_a_run_puts_it_right(table, lease, others, needs_writing):
    decided = decide(table, book={FIRST: lease}, others=others)
    assert list_severities(decided) == []
    assert decided.needs_writing() == needs_writing


@pytest.mark.parametrize("takes_detours", [True, False])
def test_run_takes_the_way_to_another_replica_from_a_client_that_is_no_longer_listed(takes_detours):
    book = {FIRST: IDLE | {"host": "b", "has_fellows": True}, SECOND: IN_USE | {"container": "new"}}
    endpoints = [SERVING | {"is_asked": True}, make_stranger(takes_detours=takes_detours)]
    fleet = make_fleet(endpoints, {"shop": book}, tables={"stranger": {"shop": {FIRST: for_good(SECOND)}}})
    assert AddressDecisions(fleet, "shop", AddressScope()).needs_writing() != takes_detours


def test_check_tells_of_a_detour_and_has_nothing_to_repair():
    book = {SECOND: IN_USE | {"container": "new"}, LAST: IN_USE | {"container": "replica"}}
    endpoints = [
        make_endpoint("new", SECOND, is_asked=True),
        make_endpoint("replica", LAST, is_asked=True, is_ready=False),
        make_stranger(),
    ]
    fleet = make_fleet(endpoints, {"shop": book}, tables={"stranger": {}})
    fleet.surveys["a"]["detours"] = {"stranger": {LAST: SECOND, "10.9.9.8": "10.9.9.9"}}
    (fault,) = judge_addresses(AddressDecisions(fleet, "shop", AddressScope()))
    assert fault == Fault(fault.finding)
    assert (fault.finding.check, fault.finding.severity) == ("addresses.detour", "warning")
    assert fault.finding.seen == f"the monitor leads the clients of shop/web from {LAST} (a) to {SECOND} (a)"
