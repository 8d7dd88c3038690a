"""Finds out whether the host's engine answers at once."""

from __future__ import annotations

from overweave.agent.project.base.host_project import HostProject
from overweave.agent.runtime.engine import EngineClient, EngineError

PROMPT_SECONDS = 2


def is_engine_prompt(project: HostProject) -> bool:
    """Return whether the engine answers the calls that hang without containerd, or without its store."""
    engine = EngineClient(PROMPT_SECONDS)
    try:
        engine.get("/info")
        engine.get("/networks")
    except EngineError:
        return False
    return True
