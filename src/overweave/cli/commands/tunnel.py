"""Tasks for the encrypted tunnel of a running overlay."""

from __future__ import annotations

from rich.console import Group

from overweave.cli.execution import fleet
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.options import CHANGING_NETWORK, ROTATING, Options
from overweave.cli.execution.runner import start_run
from overweave.cli.report import data
from overweave.core.errors import Refused
from overweave.hosts.leave_tunnel import describe_new_addresses, list_hosts_to_readdress, plan_leave_tunnel
from overweave.hosts.leave_tunnel import leave_tunnel as move_out
from overweave.overlay.gather import gather_facts
from overweave.overlay.proof.proof_target import refuse_without_network
from overweave.overlay.tunnel.phases import plan_tunnel_key_rotation

from .overlay import asking, conclude
from .store_secrets import apply_secret_plan


@cluster_task(
    section=Section.TUNNEL,
    help={
        "batch": (
            "how many hosts leave the tunnel at once, as in 5 or 25%; the network is tested after each "
            "batch (default: 1)"
        )
    },
)
def leave_tunnel(c: FleetContext, options: Options = CHANGING_NETWORK, batch: str = "") -> None:
    """
    Take a running overlay out of its encrypted tunnel.

    Opens the overlay's ports, and sends its packets past the tunnel, host by host, with a proof after each.
    If one is red, all hosts roll back into the tunnel. At the end, removes the tunnel with its keys and
    packages. `overweave deploy-overlay --encrypt` encrypts it again.

    An overlay that was encrypted from its start knows its hosts by addresses in the tunnel. Each of them
    first gets its own, which interrupts its containers unless the network is routed.

    Example: overweave leave-tunnel -H host1,host2
    """
    batches = fleet.parse_batch(batch)
    with start_run(c, options) as run:
        session = run.session
        if session.fleet.tunnel:
            raise Refused(
                "the inventory asks for the tunnel, so the next deployment would bring it back",
                hint="remove `underlay:` from the inventory first",
            )
        facts = gather_facts(session)
        plan, readdress_note = plan_leave_tunnel(session, facts, batches), describe_new_addresses(facts)
        preview = Group(*([readdress_note] if readdress_note else []), run.render_plan(plan))
        question = f"{readdress_note} Afterwards, the overlay is in clear, and its ports are open.".strip()
        if run.confirm_plan(
            plan, question, preview, data.plan(plan, new_addresses=list_hosts_to_readdress(facts))
        ):
            before = asking(session, yes=options.yes, stderr=run.files.on_stdout)
            plan, matrix = move_out(session, facts, batches, before)
            run.update_translations(plan)
            conclude(matrix, run.files, run.progress, changed=True, plan=data.plan(plan)["stages"])


@cluster_task(section=Section.TUNNEL)
def rotate_tunnel_keys(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the keys of the encrypted tunnel.

    One host after the other makes a new key, and its peers change to it as soon as they hear it. Nothing
    restarts, and connections stay open. If the proof at the end is red, all hosts get their old keys back.

    Example: overweave rotate-tunnel-keys -H host1,host2
    """
    with start_run(c, options) as run:
        facts = gather_facts(run.session)
        if not (plan := plan_tunnel_key_rotation(facts)):
            raise Refused("these hosts have no tunnel", hint="`overweave deploy-overlay --encrypt` makes one")
        refuse_without_network(run.session, facts)
        apply_secret_plan(run, plan, "the tunnel's keys are replaced on all hosts, and the overlay is proven")
