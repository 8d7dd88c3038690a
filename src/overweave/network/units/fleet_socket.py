"""Plans the fleet socket. Every monitored host gets it, and systemd starts its server only for a caller."""

from __future__ import annotations

import hashlib
from posixpath import dirname

from overweave.agent.model.shared_containers import API_SOCKET, FEED_SOCKET, PROGRAM
from overweave.core.render import render_template
from overweave.remote.agent import FIND_PYTHON, bundle_program
from overweave.remote.facts.installed.monitor import SOCKET_NAME, MonitorFacts
from overweave.remote.steps import Step
from overweave.remote.steps.fleet_socket import RunFleetSocket, build_socket_removal

START_SCRIPT = f"""{FIND_PYTHON}exec "$python" -I -S - {FEED_SOCKET} << 'END_OF_PROGRAM'\n"""


def plan_fleet_socket(host: str, installed: MonitorFacts, *, is_wanted: bool) -> list[Step]:
    if not is_wanted:
        return [build_socket_removal(host, "it is no longer wanted")] if installed.has_socket else []
    values = {
        "name": SOCKET_NAME,
        "api": API_SOCKET,
        "folder": dirname(API_SOCKET),
        "feed": FEED_SOCKET,
        "program": PROGRAM,
    }
    wanted = {
        PROGRAM: f"{START_SCRIPT}{bundle_program('fleet_socket')}END_OF_PROGRAM\n",
        **{
            f"/etc/systemd/system/{SOCKET_NAME}.{kind}": render_template(
                f"network/units/fleet-socket.{kind}.j2", **values
            )
            for kind in ("service", "socket")
        },
    }
    files = {
        path: text
        for path, text in wanted.items()
        if hashlib.sha256(text.encode()).hexdigest() != installed.digests.get(path)
    }
    why = (
        "it is not that of this version"
        if installed.has_socket
        else "it shows proxies the containers of all hosts"
    )
    return [RunFleetSocket(host, why, files, installed.has_socket)] if files else []
