"""Prepares the start of a container that Docker has given up on. finish-boot.sh runs it.

Arguments: the action, the file of the notes on addresses, Docker's data directory, and for ``release`` a
container's ID and a file for its `Attempts`. From outside this folder it imports only model/pins.py, since
changes of its modules rewrite the unit on all hosts.
"""

from __future__ import annotations

import time

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.docker_insides import CONTAINER_FILE

from .old_copies import has_left_by_record, has_successor, list_containers_elsewhere
from .pinned_addresses import (
    BOOK_FOLDER,
    Attempts,
    get_labels,
    read_json,
    release_addresses,
    stop_colliding_anchors,
    write_notes,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from .old_copies import NamesByHost

CUT_OFF, OLD_COPY = 4, 5
"""The exit statuses of ``release`` for a container that must not start yet, or not at all."""
GOSSIP_SECONDS = 3
"""An engine learns of its peers a moment before it learns of their containers."""
FULL_SYNC_SECONDS = 70
"""How long it waits for a peer of which it knows no container. An engine forgets those of a node that has
failed, and may get them back only with a full exchange, which it makes every 30 s."""


def judge_placement(container: Any, attempts: Attempts) -> int:
    """Return `CUT_OFF`, `OLD_COPY`, or 0 for a container that belongs here or that `up` has not placed."""
    labels = get_labels(container)
    record = read_json(f"{BOOK_FOLDER}/{labels.get(PROJECT_LABEL)}.json")
    placement, service = record.get("placement", {}), labels.get(SERVICE_LABEL, "")
    if service not in placement.get("services", ()) or placement.get("is_down") or not record.get("host"):
        return 0
    if has_left_by_record(record, service) or attempts.outdated_serial == placement["serial"]:
        return OLD_COPY
    try:
        others = list_containers_elsewhere(container)
    except (OSError, ValueError, LookupError, TypeError):
        others = None
    return judge_names(record, container, others, attempts, time.monotonic())


def judge_names(
    record: Any, container: Any, others: NamesByHost | None, attempts: Attempts, now: float
) -> int:
    """Return the status of `judge_placement`, by the containers that the ``others`` are known to run."""
    if others is None:
        attempts.informed_at = float("inf")
        return CUT_OFF
    if has_successor(record, container, others):
        attempts.outdated_serial = record["placement"]["serial"]
        return OLD_COPY
    seconds = GOSSIP_SECONDS if all(others.values()) else FULL_SYNC_SECONDS
    attempts.informed_at = min(attempts.informed_at, now + seconds)
    return CUT_OFF if now < attempts.informed_at else 0


def main(action: str, path: str, root: str, container_id: str = "", attempts_file: str = "") -> int:
    if action == "note":
        write_notes(path, root)
        return 0
    if action == "collisions":
        stop_colliding_anchors()
        return 0
    container = read_json(f"{root}/{CONTAINER_FILE.format(container_id)}")
    attempts = Attempts(attempts_file)
    status = judge_placement(container, attempts) or release_addresses(path, container, attempts)
    attempts.save()
    return status
