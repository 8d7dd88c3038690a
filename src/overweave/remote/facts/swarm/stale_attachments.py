"""Finds the attachments that a swarm keeps for containers that have left a network.

If an engine times out attaching a container and then can't reach a manager either, it never releases the
attachment. That happens while it hangs in joining the gossip, as after a quick reboot. The swarm refuses to
remove the network until that engine restarts or its node is removed (moby#31068).
"""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.protocols import EngineReader, call_ignoring_404
from overweave.remote.facts.base.parsing import get_nested

from .contents import gather_contents


def find_stale_attachment_nodes(
    manager: EngineReader, engines: Mapping[str, EngineReader], network: str
) -> set[str]:
    """Return the IDs of the nodes that have attachments to a network, if all of these attachments are stale.

    ``engines`` are by node ID. The set is empty if a container really uses the network, or may do so on a
    node that can't be asked.
    """
    contents, record = gather_contents(manager), call_ignoring_404(manager.network, network)
    if contents is None or record is None:
        return set()
    attachments = [one for one in contents.joined if one.network == record["Id"]]
    is_used = any(
        one.node not in engines or _is_running_on(engines[one.node], one.container, network)
        for one in attachments
    )
    return set() if is_used else {one.node for one in attachments}


def _is_running_on(engine: EngineReader, container: str, network: str) -> bool:
    found = call_ignoring_404(engine.container, container) or {}
    return bool(
        get_nested(found, "State", "Running") and get_nested(found, "NetworkSettings", "Networks", network)
    )
