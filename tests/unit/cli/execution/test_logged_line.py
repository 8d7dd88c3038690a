"""A run's log has no value of -e, and only the first word of a container's command."""

from __future__ import annotations

import shlex
import sys

import pytest
from tests.unit.cli.shell.test_mistakes import parse_line

from overweave.cli.execution.logged_line import format_logged_line
from overweave.cli.execution.run_log import open_run_log


@pytest.mark.parametrize(
    ("typed", "logged"),
    [
        ("exec -e A=secret db psql -c secret", "exec -e A=... db psql ..."),
        ("run --env A=secret --env=B=x=secret -e C web", "run --env A=... --env=B=... -e C web"),
        ("exec -eA=secret -e=B=secret -ite C=secret db sh", "exec -eA=... -e=B=... -ite C=... db sh"),
        ("-H a exec -u root db -- mysql -psecret", "-H a exec -u root db -- mysql ..."),
        ("exec db mysql -psecret -- secret", "exec db mysql ..."),
        ("exec db -- 'mysql -psecret'", "exec db -- mysql..."),
        ("exec db A=secret psql", "exec db A=... ..."),
        ("exec db db db", "exec db db ..."),
        ("run --entrypoint 'mysql -psecret' db", "run --entrypoint mysql... db"),
        ("deploy run web -e -- 'login secret'", "deploy run web -e -- login..."),
        ("deploy run web --env A=secret -- login secret", "deploy run web --env A=... -- login ..."),
        ("up --place db=a --env-file x=y", "up --place db=a --env-file x=y"),
    ],
)
def test_line_keeps_what_is_no_secret(typed, logged):
    assert format_logged_line(shlex.split(typed), parse_line(typed).core.command) == logged


def test_log_begins_with_that_line(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(sys, "argv", ["overweave", "exec", "-e", "A=secret", "db", "login", "secret"])
    with open_run_log("exec", print, command="login secret") as log:
        pass
    assert log.path.read_text().endswith(": overweave exec -e A=... db login ...\n")
