"""The task that proves a network between all hosts."""

from __future__ import annotations

from overweave.checks.proof.choice import DEFAULT_CHECK_TIMEOUT, select_checks
from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution.conclusions import conclude
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import CHECKING_NETWORK, PROOF_REPORT_HELP, Options
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.fleet.session import Session

VALIDATE_OPTIONS = CHECKING_NETWORK.plus(*PROOF_REPORT_HELP)


@cluster_task(section=Section.NETWORKS, read_only=True)
def validate_overlay(
    c: FleetContext,
    options: Options = VALIDATE_OPTIONS,
    check: str = "",
    exclude: str = "",
    timeout: float = DEFAULT_CHECK_TIMEOUT,
    repeat: int = 1,
    new_containers: bool = False,
) -> None:
    """
    Test the overlay network between all hosts.

    Tests each pair in both directions: between containers (name, ping, UDP, TCP, 1 MiB over TCP, a full-size
    packet that must not be fragmented, the FDB entries), and between their hosts. Names the cause and the
    remedy of each failure. Changes nothing. Exit code 1 if a test fails.

    It tests between Overweave's own containers. `overweave check` also measures from yours: their peers,
    names, egress and published ports.

    Example: overweave validate-overlay -H host1,host2 --check 'dns|icmp'
    """
    # Imported late: a deployment with nothing to do would wait for them.
    from overweave.checks.validate import validate
    from overweave.deploy.declared import probe_proofs

    def prove_network(session: Session) -> Matrix:
        """Run the selected connectivity checks on the network, which may be an overlay or a declared macvlan
        network."""
        if listed := probe_proofs.find_declared_non_overlay(session.fleet):
            return probe_proofs.validate_macvlan_network(session, listed, chosen)
        return validate(session, chosen)

    chosen = select_checks(check, exclude, timeout=timeout, repeat=repeat, fresh=new_containers)
    with start_run(c, options, skip_unreachable=True) as task:
        conclude(task.gather(prove_network), task.files, task.progress, task.session.not_asked)
        if not task.session.not_asked:
            task.progress(
                "", "next: `overweave check` also tests your own containers, egress and published ports"
            )
