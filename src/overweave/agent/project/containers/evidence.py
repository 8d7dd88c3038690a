"""Reads the last words of a container, without its secrets."""

from __future__ import annotations

from typing import Any

from overweave.agent.model.secret_values import redact_output
from overweave.agent.project.base.host_project import run_for_tail

from .container_files import Unreadable
from .container_secrets import collect_secrets


def read_last_words(container: Any, lines: int, seconds: float = 0) -> str:
    """Return the last lines of an inspected container's log, and the output of a failing health check. With
    ``seconds``, no line of the log is older."""
    checks = (container["State"].get("Health") or {}).get("Log") or []
    parts = [hide_secrets(_read_log(container, lines, seconds), container).rstrip()]
    for check in (check for check in checks[-1:] if check["ExitCode"]):
        output = hide_secrets(check["Output"], container).strip() or f"exit code {check['ExitCode']}"
        parts += (f"health check: {line}" for line in output.splitlines()[-2:])
    return "\n".join(filter(None, parts))


def _read_log(container: Any, lines: int, seconds: float) -> str:
    """Return the last lines of a container's log; "" if Docker keeps none that it can read."""
    since = [f"--since={seconds:.1f}s"] if seconds else []
    # Docker counts the pieces of a long line, so the first one may begin in the middle of a secret.
    code, log = run_for_tail("docker", "logs", f"--tail={lines + 1}", *since, container["Id"])
    return "" if code else "\n".join(log.rstrip("\n").split("\n")[-lines:])


def hide_secrets(text: str, container: Any) -> str:
    """Return an inspected container's output without its secrets, and without what looks like a password. If
    its secrets are unknown, return why in place of the output."""
    if not text.strip():
        return text
    try:
        return redact_output(text, collect_secrets(container))
    except Unreadable as e:
        return f"(its output is not shown, because its secrets can't be looked up: {e})"
