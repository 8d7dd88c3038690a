"""The addresses of the project shop on one overlay, as plain values."""

from overweave.agent.model.addresses import Endpoint, HostNetwork, Lease, make_empty_survey
from overweave.agent.model.record_format import make_empty_record
from overweave.projects.addresses.fleet import FleetAddresses
from overweave.projects.addresses.leases import Leases

SUBNET = "10.0.1.0/29"
POOL = FIRST, SECOND, LAST = "10.0.1.6", "10.0.1.5", "10.0.1.4"
"""The addresses for pins, in the order in which they are given out."""
DOCKERS, CLIENTS = "10.0.1.3", "10.0.1.2"
"""Two addresses that Docker has chosen."""
BEFORE_RUN, BEGAN, DURING_RUN, NOW = 100, 500, 600, 1000


def make_lease(service="web", **more):
    """Return an idle pin."""
    lease = Lease(
        service=service, host="a", container="old", address6="", is_pin=True, is_idle=True, changed=BEFORE_RUN
    )
    return lease | more


def make_endpoint(container, address="", *, started=0, **more):
    """Return a container of web, which serves if it has an address."""
    is_running = bool(address)
    endpoint = Endpoint(
        container=container,
        name=container,
        project="shop",
        service="web",
        address=address,
        address6="",
        is_asked=False,
        state="running" if is_running else "created",
        is_ready=is_running,
        is_hidden=False,
        is_client=is_running,
        age=NOW - started,
        holds_for="",
        image="web:1",
        image_id="sha256:web",
        routes="",
        reads_routes=False,
        proxy="",
        takes_detours=False,
    )
    return endpoint | more


def make_stranger(address=CLIENTS, **more):
    """Return a container of no project."""
    own = {"project": "", "service": "", "image": "nginx", "image_id": "sha256:nginx"}
    return make_endpoint("stranger", address, **own | more)


def make_fleet(endpoints, books, *, on_b=(), tables=None, placement=None):
    """Return the surveys of two hosts. Host a has the ``endpoints`` and the ``tables``, and web's place."""
    record = make_empty_record()
    record["placement"] |= {"services": {"web": ["a"]}} | (placement or {})

    def survey_host(host, own):
        network = HostNetwork(
            is_overlay=True,
            span=SUBNET,
            subnet=SUBNET,
            dynamic=SUBNET,
            dynamic6="",
            reserved=[],
            endpoints=own,
        )
        return make_empty_survey() | {
            "networks": {"net": network},
            "books": {project: {"net": leases} for project, leases in books.items()},
            "records": {"shop": record | {"host": host}},
        }

    surveys = {"a": survey_host("a", endpoints) | {"tables": tables or {}}, "b": survey_host("b", on_b)}
    return FleetAddresses(surveys, NOW)


def make_leases(endpoints, books, *, on_b=(), placement=None, skips_hosts=False, **more):
    fleet = make_fleet(endpoints, books, on_b=on_b, placement=placement)
    return Leases(fleet, "shop", fleet.find_placement("shop"), "net", skips_hosts=skips_hosts, **more)
