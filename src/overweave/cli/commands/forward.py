"""The task that makes a container's port reachable on this machine."""

from __future__ import annotations

import contextlib
import json
from dataclasses import replace

from invoke.exceptions import Exit
from rich.text import Text

from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, Options
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import terminal
from overweave.cli.report.networks import forward_data
from overweave.traffic.forward.serve import Forwarder, PortForward, listen_on_loopback
from overweave.traffic.forward.target import parse_target

FORWARD_OPTIONS = READING.plus("network")


@cluster_task(
    section=Section.INSPECT,
    help={
        "target": "NAME:PORT or HOST:NAME:PORT; NAME is a container, an alias, or a service",
        "port": "the port to listen on at this machine's 127.0.0.1 (default: a free port)",
        "network": "the network that the container is on (default: the overlay, else its project's)",
        "json": (
            "write a line of JSON to this file for each container that the port is forwarded to; - for stdout"
        ),
    },
    read_only=True,
)
def forward(c: FleetContext, target: str, options: Options = FORWARD_OPTIONS, port: int = 0) -> None:
    """
    Reach a container's TCP port from this machine, through ssh.

    Listens on 127.0.0.1 until Ctrl-C, and follows the name if the container restarts or moves to another
    host. Takes no lock, changes nothing, and opens no port on the hosts.

    Example: overweave forward web:80 --port 8080
    """
    wanted = replace(parse_target(target), network=options.network or "")
    # Hosts that did not answer at the start say nothing about the end.
    with (
        contextlib.suppress(Exit),
        listen_on_loopback(port) as listener,
        start_run(c, options, skip_unreachable=True) as run,
    ):
        write = output_files.open_report_stream("json", options.json) if options.json else lambda line: None

        def announce_forward(found: PortForward) -> None:
            """Print which container the local port now leads to, and write that to the JSON stream."""
            run.print(Text.assemble(str(found), ("   Ctrl-C ends it", "dim")))
            write(json.dumps(forward_data.forward_to_json(found)) + "\n")

        def print_warning(problem: str) -> None:
            terminal.console(stderr=True).print(Text(problem, "yellow"))

        with contextlib.suppress(KeyboardInterrupt):
            Forwarder(run.session, listener, announce_forward, print_warning).run(wanted)
