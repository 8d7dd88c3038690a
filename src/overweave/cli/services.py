"""The task that tests services of a swarm from every host."""

from __future__ import annotations

from invoke.exceptions import Exit

from overweave.core.errors import UsageError

from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .session import open_session, show

RED = 1
"""Exit code if a call fails, or was not made."""


@cluster_task(
    name="prove-services",
    section=Section.SWARM,
    help={
        "service": "test these services of yours, as in web,db",
        "all": "test all of your services",
        "get": "also fetch this large page of yours through the routing mesh, as in 8080/app.js",
        "allow-unchecked": "exit code 0 although some checks could not be made, if all others are green",
    },
)
def prove_services(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    network: str | None = None,
    json: str | None = None,
    service: str | None = None,
    all: bool = False,
    get: str | None = None,
    allow_unchecked: bool = False,
) -> None:
    """
    Test that every host reaches services of the swarm.

    Creates two services with a replica on every host, calls them, and removes them. Calls them by name from a
    container on every host, through DNS round robin and through the virtual address that the kernel spreads
    over the replicas. Calls their published ports from every host to every host: the host's own replica, and
    any replica through the routing mesh. Fetches 3 MB through the mesh.

    With --service or --all it tests your services in these ways instead, changes none of them, and shows
    which client address they see. Exit code 1 if a call fails, or if something could not be checked.

    Example: fab prove-services -H host1,host2
    """
    # Here, and not above: every other command would wait for these imports at its start.
    from overweave.backends.swarm.services import existing, large
    from overweave.backends.swarm.services.run import prove
    from overweave.cli.report import services_data, services_text

    names = [name for word in (service or "").split(",") if (name := word.strip())]
    if service is not None and (all or not names):
        raise UsageError("--service needs names, and no --all", hint="use --service web,db or --all")
    yours = all or bool(names)
    if get is not None and not yours:
        raise UsageError("--get is for a service of yours", hint="name it with --service")
    if network and yours:
        raise UsageError("your services are tested on all of their networks", hint="leave --network out")
    page = None if get is None else large.parse_page(get)
    with open_session(
        c, **hosts, task="prove-services", only_looks=True, goes_on=True, network=network
    ) as session:
        if yours:
            found = session.look(lambda: existing.prove(session, names, page))
            show(services_text.existing(found), services_data.existing(found), json, session.not_asked)
        else:
            own = session.look(lambda: prove(session))
            show(services_text.services(own), services_data.services(own), json, session.not_asked)
        proof = found if yours else own
        if not (proof.green or (allow_unchecked and proof.passed and not proof.red)):
            raise Exit(code=RED)
