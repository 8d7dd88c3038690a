"""The task that follows a packet between two containers."""

from __future__ import annotations

from invoke.exceptions import Exit

from . import output_files
from .executor import FleetContext, Section, cluster_task
from .options import HOSTS, OptionGroup
from .session import Progress, open_session, show

BROKEN = 1
"""Exit code if the packet does not arrive, or something on its path is wrong."""


@cluster_task(
    section=Section.INSPECT,
    featured=3,
    help={
        "source": "a container: its name, the beginning of its id, its Compose service, or HOST:NAME",
        "target": "the container that the packet goes to, named in the same way or by an alias; or a service",
        "port": "also try this port of the target, as in 5432 or 53/udp",
        "network": "the network to follow, if they share several",
        "capture": "capture the packet at each hop",
        "svg": "draw the path into this file; - for stdout",
    },
    positional=["source", "target"],
    only_looks=True,
)
def trace(
    c: FleetContext,
    source: str,
    target: str,
    hosts: OptionGroup = HOSTS,
    network: str = "",
    capture: bool = False,
    svg: str | None = None,
    json: str | None = None,
    port: str = "",
) -> None:
    """
    Follow a packet between two containers, hop by hop.

    Shows names, addresses and state of every hop as the hosts have them, and sends real packets in both
    directions. Marks the first broken hop with its remedy. Changes nothing. Exit code 1 if the packet does
    not arrive in both directions, or nothing listens at --port.

    If the target is a service of the swarm, the path leads through its virtual address to one of its tasks.

    Example: fab trace web db -H host1,host2 --capture
    """
    # Here, and not above: every other command would wait for these imports at its start.
    from overweave.cli.report import trace_data, trace_svg, trace_text
    from overweave.networks.trace import run
    from overweave.networks.trace.lower_layers import with_cause
    from overweave.networks.trace.model import Trace
    from overweave.networks.trace.port import parse_port

    wanted = parse_port(port) if port else None
    files = output_files.wanted(json=json, svg=svg)
    progress = Progress()
    with open_session(c, **hosts, progress=progress, goes_on=True) as session:

        def follow() -> Trace:
            found = run.trace(session, source, target, network=network, watch=capture, port=wanted)
            return with_cause(session, found)

        result = session.look(follow)
        if svg:
            output_files.write("svg", svg, trace_svg.trace(result))
        show(
            trace_text.trace(result),
            trace_data.trace(result),
            json,
            session.not_asked,
            on_stdout=files.on_stdout,
        )
        if not result.ok:
            raise Exit(code=BROKEN)
