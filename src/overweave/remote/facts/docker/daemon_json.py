"""The settings in a host's daemon.json."""

from __future__ import annotations

import json
from typing import Any

from overweave.core.command import CommandResult, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question


@frozen
class DaemonJson:
    """The settings in a host's /etc/docker/daemon.json.

    - ``error``: the reason why the file can't be read; empty if it can.
    """

    settings: dict[str, Any]
    error: str = ""


def parse_daemon_json(result: CommandResult) -> DaemonJson:
    text = result.stdout.strip()
    try:
        settings = json.loads(text) if text else {}
    except (ValueError, RecursionError) as e:
        return DaemonJson({}, f"/etc/docker/daemon.json is not JSON: {e}")
    if not isinstance(settings, dict):
        return DaemonJson({}, "/etc/docker/daemon.json is not a JSON object")
    return DaemonJson(settings)


DAEMON_JSON = define_question(query_file('cat "$1"', "/etc/docker/daemon.json"))(parse_daemon_json)
