"""Tasks for the store's tokens, keys and certificates."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from rich.console import Group, RenderableType

from overweave.backends.cluster_store.gather import gather_for_consul
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.cli.execution import fleet
from overweave.cli.execution.conclusions import conclude_change
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation, render_proposal
from overweave.cli.execution.options import HOSTS, RESTARTING, ROTATING, Options, make_runbook_options
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import data
from overweave.core.command import Secret
from overweave.core.errors import Refused, UsageError
from overweave.core.files import write_atomically
from overweave.deploy.model import PlannedDeployment
from overweave.operations.model import Details, Operation, Proposal
from overweave.operations.secrets import RotateAgentKeys, RotateCertificates, RotateGossipKey

from .deploy import deployment_plan_to_json, render_deployment

UNLOCK_KEY_PREFIX = "SWMKEY-1-"


@cluster_task(section=Section.STORE)
def rotate_gossip_key(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the key of the store's gossip.

    All agents learn the new key, use it, and forget the old one. Nothing restarts, and no container notices.
    The key is never shown; each host keeps it in a file that only root can read.

    Example: overweave rotate-gossip-key -H host1,host2
    """
    with start_run(c, options) as run:
        perform_rotation(run, RotateGossipKey(), "the gossip key is replaced on all agents of the store")


@cluster_task(
    section=Section.NETWORKS,
    help={
        "yes": "don't ask before containers stop",
        "dry-run": "print the plan for the first stage of the rotation, and change nothing",
    },
)
def rotate_certificates(c: FleetContext, options: Options = RESTARTING, batch: str = "") -> None:
    """
    Replace the CA and all certificates.

    Works in rounds: all hosts trust both CAs; each gets a certificate of the new one; all forget the
    old one. Agents read their new certificates while they run. Engines restart only if they use HTTPS
    themselves, with a single server or with `store: tls: true`; they do so in batches, with health gates.
    If the run is interrupted, `overweave deploy-overlay` finishes it.

    A swarm replaces its certificates by itself, and no engine restarts. The task starts that, waits for it,
    and tests the overlay. If it is interrupted, the swarm continues; run the same command to wait for it
    again.

    An encrypted tunnel gets new keys, too, as by `overweave rotate-tunnel-keys`.

    Example: overweave rotate-certificates -H host1,host2 --batch 1
    """
    batches = fleet.parse_batch(batch)
    with start_run(c, options) as run:
        render = partial(_render_certificate_plan, run)
        outcome = perform_operation(run, RotateCertificates(batches), render, _certificate_plan_to_json)
        if outcome and outcome.proof:
            conclude_change(run, outcome.applied.plan, outcome.proof)


def _render_certificate_plan(run: TaskRun, proposal: Proposal[PlannedDeployment | None]) -> RenderableType:
    if proposal.details is None:
        return render_proposal(run, proposal)
    return render_deployment(run, Proposal(proposal.plan, proposal.details, refusal=proposal.refusal))


def _certificate_plan_to_json(proposal: Proposal[PlannedDeployment | None]) -> Mapping[str, Any]:
    if proposal.details is None:
        return data.plan(proposal.plan)
    return deployment_plan_to_json(Proposal(proposal.plan, proposal.details, refusal=proposal.refusal))


@cluster_task(section=Section.STORE, help={"file": "the file to write"})
def store_token(c: FleetContext, file: str, options: Options = HOSTS) -> None:
    """
    Write the store's management token into a file.

    For Consul's web page, and for work by hand: `CONSUL_HTTP_TOKEN_FILE=FILE consul members`. The token gives
    full access to the overlay. Only you can read the file; remove it when you no longer need it.

    Example: overweave store-token consul.token -H host1,host2
    """
    path = require_new_file(file)
    with start_run(c, options, skip_unreachable=True) as run:
        known = (
            host.part(StoreHost).credentials.known for host in run.gather(gather_for_consul).hosts.values()
        )
        token = next(
            (credentials.management for credentials in known if credentials and credentials.management), None
        )
        if token is None:
            raise Refused(
                "no host here has the store's management token",
                hint="`overweave deploy-overlay` makes one; it is on the hosts with a server",
            )
        write_secret(path, token)
        run.show(f"{file}: the store's management token, which only you can read", {})


def rotate_agent_keys(
    c: FleetContext, inventory: str | None = None, *, tunnel: bool = False, dry_run: bool = False
) -> None:
    """Replace the secret keys of the monitors and routing agents on the hosts, if there are any. With
    ``tunnel``, also replace the WireGuard keys."""
    with start_run(c, make_runbook_options("rotate-secrets", inventory, yes=True, dry_run=dry_run)) as run:
        if not (outcome := perform_operation(run, RotateAgentKeys(tunnel), partial(render_secret_plan, run))):
            return
        plans = outcome.proposal.details
        messages = {
            "the keys of Overweave's agents and monitors are replaced on all hosts": plans.agents,
            "the tunnel's keys are replaced on all hosts": plans.tunnel,
        }
        run.show(
            Group(*(message for message, plan in messages.items() if plan)), data.plan(outcome.applied.plan)
        )


def perform_rotation(run: TaskRun, operation: Operation[None, None], message: str) -> None:
    """Replace a secret, and report that with ``message``."""
    if outcome := perform_operation(run, operation, partial(render_secret_plan, run)):
        run.show(message, data.plan(outcome.applied.plan))


def render_secret_plan(run: TaskRun, proposal: Proposal[Details]) -> RenderableType:
    """Render the plan in a dry run. A real one has nothing to ask, and prints only its result."""
    return render_proposal(run, proposal) if run.session.is_dry_run else Group()


def require_new_file(file: str) -> Path:
    """Return the path of a file that does not exist yet. Raises `UsageError` if it exists."""
    path = Path(file)
    if path.exists() or path.is_symlink():
        raise UsageError(f"{path} is there already", hint="name another file")
    return path


def write_secret(path: Path, secret: Secret) -> None:
    """Write a secret to a file that only its owner can read. Raises `UsageError` if that fails."""
    try:
        write_atomically(path, f"{secret.reveal()}\n", mode=0o600)
    except OSError as e:
        raise UsageError(f"{path}: {e.strerror}", hint="name another file") from e


def read_unlock_key_file(path: Path) -> Secret:
    """Read a swarm's unlock key from a file. Raises `UsageError` if the file has none."""
    hint = "give the file that `overweave swarm-unlock-key` wrote"
    try:
        words = path.read_text().split()
    except (OSError, UnicodeError) as e:
        raise UsageError(f"{path}: {getattr(e, 'strerror', None) or 'no text'}", hint=hint) from e
    if len(words) != 1 or not words[0].startswith(UNLOCK_KEY_PREFIX):
        raise UsageError(
            f"{path} holds no unlock key of a swarm, which begins with {UNLOCK_KEY_PREFIX}", hint=hint
        )
    return Secret(words[0])
