"""Reads the last words of a container, without its secrets."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from typing import Any
from urllib.parse import unquote

from overweave.agent.model.secret_values import REDACTED, pick_secrets, redact_secrets

from .project import run_program
from .state import get_label

MAX_FILE_BYTES = 1 << 16
SECRETS_FOLDER = "/run/secrets/"
URL_PASSWORD = re.compile(r"(://[^\s:/@]{0,200}:)([^\s@/]{1,500})(?=@)")
NAMED_SECRET = re.compile(
    r"""((?:password|passwd|secret|token|api[_-]?key)["']?(?:=|: ?)["']?|\bBearer )([^\s"'&,;]{3,})""",
    re.IGNORECASE,
)
SECRET_OPTION = re.compile(r"(--[\w-]{0,30}(?:pass|password|secret|token|key|auth)[ =])(\S{3,})")
PLAIN_VALUE = re.compile(r"/[a-z0-9_.:/-]{0,500}|\d{1,4}\.[\d.:]{1,40}")
"""Paths, addresses and versions, without which an error is hard to understand."""
PLAIN_NAME_ENDS = ("USER", "HOST", "_DB", "DATABASE", "_NAME")


def read_last_words(container: Any, lines: int) -> str:
    """Return the last lines of an inspected container's log, and the output of a failing health check."""
    log = run_program("", "docker", "logs", f"--tail={lines}", container["Id"], stderr=subprocess.STDOUT)
    checks = (container["State"].get("Health") or {}).get("Log") or []
    parts = [hide_secrets(log, container).rstrip()]
    for check in (check for check in checks[-1:] if check["ExitCode"]):
        output = hide_secrets(check["Output"], container).strip() or f"exit code {check['ExitCode']}"
        parts += (f"health check: {line}" for line in output.splitlines()[-2:])
    return "\n".join(filter(None, parts))


def hide_secrets(text: str, container: Any) -> str:
    """Return a text without the secrets that an inspected container was given, and without what looks like a
    password."""
    text = redact_secrets(text, _collect_secrets(container))
    for pattern in (URL_PASSWORD, NAMED_SECRET):
        text = pattern.sub(rf"\1{REDACTED}", text)
    return text


def _collect_secrets(container: Any) -> set[str]:
    config = container["Config"]
    environment = dict(line.partition("=")[::2] for line in config["Env"] or ())
    # A secret with `environment:` is only in the project's variables.
    assignments = _read_small_file(f"{get_label(config, 'project.working_dir')}/.env").splitlines()
    shipped = {name: value.strip("'\"") for name, _, value in (line.partition("=") for line in assignments)}
    secrets: set[str] = set()
    for variables in (environment, shipped):
        doubtful = {name: value for name, value in variables.items() if not name.endswith(PLAIN_NAME_ENDS)}
        secrets |= {value for value in pick_secrets(doubtful) if not PLAIN_VALUE.fullmatch(value)}
        secrets |= pick_secrets(variables, by_name=True)
    for mount in container["Mounts"] or ():
        content = _read_small_file(mount["Source"]).strip()
        # A secret may have any target. Elsewhere, a file of several lines is a configuration.
        if mount["Destination"].startswith(SECRETS_FOLDER) or "\n" not in content:
            secrets |= pick_secrets({"secret": content})
    given = " ".join((*secrets, *(config["Entrypoint"] or ()), *(config["Cmd"] or ())))
    for pattern in (URL_PASSWORD, NAMED_SECRET, SECRET_OPTION):
        for _, password in pattern.findall(given):
            secrets |= pick_secrets({"password": password, "plain password": unquote(password)})
    return secrets


def _read_small_file(path: str) -> str:
    """Return the text of a small regular file; "" for anything else."""
    with contextlib.suppress(OSError):
        if os.path.isfile(path) and 0 < os.path.getsize(path) <= MAX_FILE_BYTES:
            with open(path, encoding="utf-8", errors="replace") as file:
                return file.read(MAX_FILE_BYTES)
    return ""
