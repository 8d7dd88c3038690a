"""The task that gives a host of a swarm another address."""

from __future__ import annotations

from overweave.backends.swarm.replace_address import COST, carry_out, make_plan
from overweave.cli.report import data
from overweave.core.errors import UsageError
from overweave.overlay.gather import gather_facts
from overweave.remote.steps import some

from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .overlay import conclude
from .runner import start


@cluster_task(
    name="replace-address",
    section=Section.SWARM,
    help={"host": "the host whose address has changed"},
    positional=["host"],
)
def replace_address(
    c: FleetContext,
    host: str,
    hosts: OptionGroup = LOCKED_HOSTS,
    network: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Tell a swarm the new address of a host.

    A node keeps the address with which it joined. So the host leaves the swarm, and joins again with the
    address that it has now, or with `advertise:` of the inventory. It gets its role and its labels back, and
    its containers their networks, without a restart. The swarm keeps its leader. If the run is interrupted,
    the same command continues.

    Example: fab replace-address host2 -H host1,host2,host3
    """
    with start(c, "replace-address", hosts, dry_run, yes, json, network=network) as run:
        session = run.session
        names = session.fleet.names
        if host not in names:
            raise UsageError(f"there is no host {host}", hint=f"the hosts are {some(names)}")
        plan = make_plan(session, gather_facts(session), host)
        question = f"{host} leaves the swarm and joins it again: {COST}."
        if run.approves(plan, question, run.text_of(plan), data.plan(plan)):
            matrix = carry_out(session, plan)
            conclude(matrix, run.files, run.progress, changed=True, plan=data.plan(plan)["stages"])
