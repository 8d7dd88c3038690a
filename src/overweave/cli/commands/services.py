"""The task that tests services of a swarm from every host."""

from __future__ import annotations

from overweave.backends.swarm.services import existing, large_response
from overweave.backends.swarm.services.run import prove_temporary_services
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import CHECKING_NETWORK, Options, exit_unless
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report.proof import services_data, services_text
from overweave.core.errors import UsageError
from overweave.core.wording import split_comma_list


@cluster_task(
    section=Section.SWARM,
    help={
        "service": "test these services of yours, as in web,db",
        "all": "test all of your services",
        "get": (
            "also fetch a large page from your service through the routing mesh; give PORT/PATH, as in "
            "8080/app.js"
        ),
        "allow-unchecked": "exit with 0 even if some checks could not run, provided that all others passed",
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

    Example: overweave prove-services -H host1,host2
    """
    names = split_comma_list(service or "")
    if service is not None and (all or not names):
        raise UsageError("--service needs names, and no --all", hint="use --service web,db or --all")
    tests_existing = all or bool(names)
    if get is not None and not tests_existing:
        raise UsageError("--get is for a service of yours", hint="name it with --service")
    if options.network and tests_existing:
        raise UsageError("your services are tested on all of their networks", hint="leave --network out")
    page = None if get is None else large_response.parse_page(get)
    with start_run(c, options, skip_unreachable=True) as run:
        if tests_existing:
            existing_proof = run.gather(existing.prove_user_services, names, page)
            run.show(
                services_text.render_existing_services(existing_proof),
                services_data.existing_services_to_json(existing_proof),
            )
        else:
            test_proof = run.gather(prove_temporary_services)
            run.show(
                services_text.render_service_proof(test_proof),
                services_data.service_proof_to_json(test_proof),
            )
        proof = existing_proof if tests_existing else test_proof
        exit_unless(proof.green or (allow_unchecked and proof.passed and not proof.red))
