"""Tasks for the encrypted tunnel of a running overlay."""

from __future__ import annotations

from functools import partial

from rich.console import Group, RenderableType

from overweave.cli.execution import fleet
from overweave.cli.execution.conclusions import conclude_change
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import RESTARTING_NETWORK, ROTATING, Options
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import data
from overweave.cli.report.serialise import JsonObject
from overweave.operations.leave_tunnel import TunnelExit, describe_new_addresses, list_hosts_to_readdress
from overweave.operations.model import Proposal
from overweave.operations.secrets import RotateTunnelKeys
from overweave.operations.tunnel import LeaveTunnel

from .store_secrets import perform_rotation


@cluster_task(
    section=Section.TUNNEL,
    help={
        "batch": (
            "how many hosts leave the tunnel at once, as in 5 or 25%; the network is tested after each "
            "batch (default: 1)"
        )
    },
)
def leave_tunnel(c: FleetContext, options: Options = RESTARTING_NETWORK, batch: str = "") -> None:
    """
    Take a running overlay out of its encrypted tunnel.

    Opens the overlay's ports, and sends its packets past the tunnel, host by host, with a proof after each.
    If one is red, all hosts roll back into the tunnel. At the end, removes the tunnel with its keys and
    packages. The hosts remember this choice, until `overweave deploy-overlay --encrypt` encrypts it again.

    An overlay that was encrypted from its start knows its hosts by addresses in the tunnel. Each of them
    first gets its own, which interrupts its containers unless the network is routed.

    Example: overweave leave-tunnel -H host1,host2
    """
    batches = fleet.parse_batch(batch)
    with start_run(c, options) as run:
        render = partial(_render_exit, run)
        outcome = perform_operation(run, LeaveTunnel(batches), render, _exit_to_json)
        if outcome and outcome.proof is not None:
            conclude_change(run, outcome.applied.plan, outcome.proof)
        elif outcome:
            run.show(render(outcome.proposal), _exit_to_json(outcome.proposal))


def _render_exit(run: TaskRun, proposal: Proposal[TunnelExit]) -> RenderableType:
    note = describe_new_addresses(proposal.details.facts)
    return Group(*([note] if note else []), run.render_plan(proposal.plan))


def _exit_to_json(proposal: Proposal[TunnelExit]) -> JsonObject:
    return data.plan(proposal.plan, new_addresses=list_hosts_to_readdress(proposal.details.facts))


@cluster_task(section=Section.TUNNEL)
def rotate_tunnel_keys(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the keys of the encrypted tunnel.

    One host after the other makes a new key, and its peers change to it as soon as they hear it. Nothing
    restarts, and connections stay open. If the proof at the end is red, all hosts get their old keys back.

    Example: overweave rotate-tunnel-keys -H host1,host2
    """
    with start_run(c, options) as run:
        message = "the tunnel's keys are replaced on all hosts, and the overlay is proven"
        perform_rotation(run, RotateTunnelKeys(), message)
