"""The task that gives a host of a swarm another address."""

from __future__ import annotations

from overweave.backends.swarm import replace_address as replacing
from overweave.cli.report import data, text
from overweave.core.errors import UsageError
from overweave.overlay.gather import gather_facts
from overweave.remote.steps import some

from . import output_files
from . import session as run
from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .overlay import conclude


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
    the same command goes on.

    Example: fab replace-address host2 -H host1,host2,host3
    """
    files = output_files.wanted(json=json)
    progress = run.Progress()
    with run.session(
        c, **hosts, progress=progress, task="replace-address", only_looks=dry_run, network=network
    ) as session:
        names = session.fleet.names
        if host not in names:
            raise UsageError(f"there is no host {host}", hint=f"the hosts are {some(names)}")
        plan = replacing.make_plan(session, gather_facts(session), host)
        if dry_run or not plan:
            run.show(text.plan(plan, names), data.plan(plan), json)
            return
        text.console(stderr=files.on_stdout).print(text.plan(plan, names))
        run.confirm(f"{host} leaves the swarm and joins it again: {replacing.COST}.", yes=yes)
        matrix = replacing.carry_out(session, plan)
        conclude(matrix, files, progress, changed=True, plan=data.plan(plan)["stages"])
