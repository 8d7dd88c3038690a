"""What the reports of a proof say about hosts on which the network's namespace was not found."""

from __future__ import annotations

from overweave.checks.proof.matrix import Matrix
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.remote.facts.net.overlay_namespaces import describe_unseen_namespace
from overweave.remote.steps.base import abbreviate_names


def describe_unseen_hosts(result: Matrix) -> list[str]:
    """Return a line for each version of Docker on which the check ``vxlan`` could not be made."""
    by_version = group_by_key((version, to_safe_line(host)) for host, version in result.unseen.items())
    return [
        f"not checked: vxlan from {abbreviate_names(hosts)}: "
        + describe_unseen_namespace(result.network, version)
        for version, hosts in by_version.items()
    ]
