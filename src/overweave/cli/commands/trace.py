"""The task that follows a packet between two containers."""

from __future__ import annotations

from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, Options, exit_unless
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report.trace import trace_data, trace_svg, trace_text
from overweave.fleet.session import Session
from overweave.traffic.trace import run
from overweave.traffic.trace.lower_layers import add_root_cause
from overweave.traffic.trace.model import Trace
from overweave.traffic.trace.port import parse_port

TRACE_OPTIONS = READING.plus("svg")


@cluster_task(
    section=Section.INSPECT,
    help={
        "source": (
            "the sending container, given by its name, an id prefix, its Compose service, or HOST:NAME"
        ),
        "target": (
            "the receiving container, given like SOURCE, by a network alias or an address; or a swarm service"
        ),
        "port": "also try this port of the target, as in 5432 or 53/udp",
        "network": "the network to follow, if the two containers share several",
        "capture": "capture the packet at each hop",
        "svg": "draw the path into this file; - for stdout",
    },
    read_only=True,
)
def trace(
    c: FleetContext,
    source: str,
    target: str,
    options: Options = TRACE_OPTIONS,
    network: str = "",
    capture: bool = False,
    port: str = "",
) -> None:
    """
    Follow a packet between two containers, hop by hop.

    Shows names, addresses and state of every hop as the hosts have them, and sends real packets in both
    directions. Marks the first broken hop with its remedy. Changes nothing. Exit code 1 if the packet does
    not arrive in both directions, or nothing listens at --port.

    Names the rules of a policy that drop a packet. If they drop the pings, --port decides the exit code.

    If the target is a service of the swarm, the path leads through its virtual address to one of its tasks.

    Example: overweave trace web db -H host1,host2 --capture
    """
    target_port = parse_port(port) if port else None

    def trace_with_cause(session: Session) -> Trace:
        """Trace the packet's path, and add the root cause if it is broken."""
        found = run.run_trace(session, source, target, network=network, watch=capture, port=target_port)
        return add_root_cause(session, found)

    with start_run(c, options, skip_unreachable=True) as task:
        result = task.gather(trace_with_cause)
        if options.svg:
            output_files.write_report("svg", options.svg, trace_svg.render_trace_svg(result))
        task.show(trace_text.render_trace(result), trace_data.trace_to_json(result))
        exit_unless(result.ok)
