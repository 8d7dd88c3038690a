"""Says why Docker could not start a container, without the container's secrets."""

from __future__ import annotations

from typing import Any

from overweave.agent.model.secret_values import pick_container_secrets, pick_secrets, redact_secrets

from .engine import shorten_start_error


def describe_start_error(container: Any) -> str:
    """Return the shortened error of an inspected container's failed start; "" if it has none."""
    error = container["State"]["Error"]
    return shorten_start_error(redact_start_error(error, container)) if error else ""


def redact_start_error(error: str, container: Any) -> str:
    """Return Docker's error without the secrets in an inspected container's variables and command."""
    config = container["Config"]
    program = "".join((config.get("Entrypoint") or config.get("Cmd") or [])[:1])
    # Docker quotes a whole command line that was given as the program, with whatever went into it.
    arguments = pick_secrets({"secret": program.partition(" ")[2]})
    return redact_secrets(error, pick_container_secrets(config, {}, ()) | arguments)
