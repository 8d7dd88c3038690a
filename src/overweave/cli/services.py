"""The task that tests services of a swarm from every host."""

from __future__ import annotations

from overweave.backends.swarm.services import existing, large
from overweave.backends.swarm.services.run import prove
from overweave.cli.report import services_data, services_text
from overweave.core.errors import UsageError
from overweave.core.wording import comma_list

from .executor import FleetContext, Section, cluster_task
from .options import CHECKING_NETWORK, Options, exit_unless
from .runner import start


@cluster_task(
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
    options: Options = CHECKING_NETWORK,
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

    With --service or --all it runs these tests on your services instead, changes none of them, and shows
    which client address they see. Exit code 1 if a call fails, or if something could not be checked.

    Example: fab prove-services -H host1,host2
    """
    names = comma_list(service or "")
    if service is not None and (all or not names):
        raise UsageError("--service needs names, and no --all", hint="use --service web,db or --all")
    yours = all or bool(names)
    if get is not None and not yours:
        raise UsageError("--get is for a service of yours", hint="name it with --service")
    if options.network and yours:
        raise UsageError("your services are tested on all of their networks", hint="leave --network out")
    page = None if get is None else large.parse_page(get)
    with start(c, options, skip_unreachable=True) as run:
        if yours:
            found = run.gather(existing.prove, names, page)
            run.show(services_text.existing(found), services_data.existing(found))
        else:
            own = run.gather(prove)
            run.show(services_text.services(own), services_data.services(own))
        proof = found if yours else own
        exit_unless(proof.green or (allow_unchecked and proof.passed and not proof.red))
