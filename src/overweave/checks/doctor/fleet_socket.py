"""Does each fleet socket show what the engines have?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import TYPE_CHECKING

from overweave.agent.model.shared_containers import MAX_CONTAINER_BYTES, spans_hosts
from overweave.checks.probing.check_agents import AgentClient
from overweave.core.findings import error
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names
from overweave.remote.steps.containers import RestartSidecar
from overweave.remote.steps.fleet_socket import RunFleetSocket
from overweave.remote.steps.monitor import StartMonitor

from .engines import DEPLOY_HINT

if TYPE_CHECKING:
    from overweave.agent.fleet_socket.socket_state import SocketState

GRACE_SECONDS = 6.0
STALE_IMPACT = "a proxy misses new containers, and keeps sending to those that are gone"


def examine_fleet_sockets(session: Session, facts: FleetFacts) -> Iterator[Fault]:
    """Ask the hosts, if any has the socket, and yield the faults."""
    if not any(host.monitor.has_socket for host in facts.hosts.values()):
        return
    # Only fleets with the socket pay for loading its code.
    from overweave.agent.fleet_socket.socket_state import SocketRequestHandler

    def read_state(host: str) -> SocketState | str:
        with closing(AgentClient(session, session.hosts[host], SocketRequestHandler)) as agent:
            try:
                return agent.call(SocketRequestHandler.read_state)
            except ValueError as e:
                return to_safe_line(e)

    answers = session.each(
        [name for name in facts.fleet.names if facts.hosts[name].running], read_state
    ).all()
    states = {host: state for host, state in answers.items() if not isinstance(state, str)}
    for host, state in answers.items():
        if isinstance(state, str):
            yield Fault(error("socket.unmeasured", f"its fleet socket was not checked: {state}", host=host))
        elif not facts.hosts[host].monitor.has_socket:
            matters = "no proxy learns of its containers"
            yield Fault(
                error(
                    "socket.installed", "it has no fleet socket", matters=matters, fix=DEPLOY_HINT, host=host
                )
            )
        elif state.shown is None:
            finding = error(
                "socket.running",
                "its fleet socket does not answer",
                matters=STALE_IMPACT,
                fix="`overweave repair` restores it",
                host=host,
            )
            yield Fault(finding, (RunFleetSocket(host, "it does not answer"),))
        else:
            for caller in state.callers:
                yield from _compare_view(facts, states, host, caller)


def _compare_view(
    facts: FleetFacts, states: Mapping[str, SocketState], host: str, caller: str
) -> Iterator[Fault]:
    state = states[host]
    name, networks, _ = state.containers[caller]
    if state.callers[caller]:
        finding = error(
            "socket.mount",
            f"{to_safe_line(name)} has a fleet socket that was since made anew",
            matters=STALE_IMPACT,
            fix="`overweave repair` restarts the container",
            host=host,
        )
        yield Fault(finding, (RestartSidecar(host, "only that renews its mounts", name),))
    for peer, other in states.items():
        monitor = facts.hosts[peer].monitor
        if not (monitor.has_socket and monitor.settings):
            continue
        shown = (state.shown or {}).get(caller, {}).get(monitor.settings.host, {})
        wrong = {key: f"{key[:12]}, which is gone" for key in sorted(shown.keys() - other.containers.keys())}
        for key, (container, checksums, is_oversized) in other.containers.items():
            expected = {
                n: checksum
                for n, checksum in checksums.items()
                if n in networks and (peer == host or spans_hosts(n))
            }
            if expected and is_oversized:
                message = f"{to_safe_line(name)} does not see {to_safe_line(container)}"
                yield Fault(
                    error(
                        "socket.size",
                        f"{message}, whose labels and ports exceed {MAX_CONTAINER_BYTES >> 10} kB",
                        fix="give it fewer",
                        host=peer,
                    )
                )
            elif expected != shown.get(key, {}):
                wrong[key] = container
        if wrong:
            finding = error(
                "socket.view",
                to_safe_line(
                    f"{name} does not see the containers of {peer} as they are: "
                    f"{abbreviate_names(wrong.values())}"
                ),
                matters=STALE_IMPACT,
                fix="`overweave repair` restarts the monitors and the server",
                host=host,
            )
            why = "the fleet socket's view is wrong"
            steps = (
                *(StartMonitor(at, why) for at in dict.fromkeys((peer, host))),
                RunFleetSocket(host, why),
            )
            yield Fault(finding, steps, moment=GRACE_SECONDS, subject=f"{caller} {peer} {next(iter(wrong))}")
