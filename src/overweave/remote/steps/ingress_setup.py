"""Waits for an engine that is still setting up its swarm's ingress network.

The setup starts whenever the engine starts or joins, and hangs for 30 s for each peer whose first gossip
answer is lost. Leaving the swarm does not cancel it: the engine later creates docker_gwbridge again, and may
keep the ingress network until it restarts (moby, daemon/network.go: the ingress worker).
"""

from __future__ import annotations

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE, SANDBOX_SUFFIX
from overweave.core.errors import EngineError
from overweave.core.protocols import Activity, EngineReader, call_ignoring_404
from overweave.core.waiting import holds_within

from .context import StepContext

SETUP_SECONDS = 65.0
LAST_STEPS_SECONDS = 1.0
"""The engine shows the ingress sandbox a moment before the end of the setup."""


def await_ingress_setup(context: StepContext, host: str) -> None:
    """Wait, for at most `SETUP_SECONDS`, while the host's engine sets up the ingress network."""
    engine = context.engine(host)
    if _is_setting_up_ingress(engine):
        context.progress(
            host, Activity("wait until the engine has set up the ingress network, or it would keep it")
        )
        holds_within(SETUP_SECONDS, lambda: not _is_setting_up_ingress(engine), context.clock, interval=0.2)
        context.clock.pause(LAST_STEPS_SECONDS)


def _is_setting_up_ingress(engine: EngineReader) -> bool:
    """Return whether the engine has an ingress network whose sandbox is not on docker_gwbridge yet."""
    try:
        bridge = call_ignoring_404(engine.network, GATEWAY_BRIDGE) or {}
        if any(sandbox.endswith(SANDBOX_SUFFIX) for sandbox in bridge.get("Containers") or ()):
            return False
        # A manager also lists the swarm's record of the network, in which "Containers" is null.
        ids = [network["Id"] for network in engine.networks() if network.get("Ingress")]
        return any(engine.network(id_).get("Containers") is not None for id_ in ids)
    except EngineError:
        # An engine whose swarm is broken must still be able to leave it.
        return False
