"""The secrets that are taken out of a container's log."""

import pytest

from overweave.agent.project.evidence import hide_secrets


@pytest.fixture
def container(tmp_path):
    (tmp_path / "key").write_text("first-line\r\nsecond-line\n")
    (tmp_path / "nginx.conf").write_text("listen 80;\nproxy_pass web;\n")
    (tmp_path / ".env").write_text("SIGNING='from-the-shell'\n")
    variables = ["DB_PASSWORD=pw1", "DB=postgres://app:p%40ss@db/x", "HOOK=T0AB12CD", "PGDATA=/var/lib/pg"]
    variables.append("POSTGRES_USER=postgres")
    mounts = {"key": "/run/secrets/key", "nginx.conf": "/etc/nginx.conf", ".": "/data"}
    return {
        "Config": {
            "Env": variables,
            "Labels": {"com.docker.compose.project.working_dir": str(tmp_path)},
            "Entrypoint": None,
            "Cmd": ["redis-server", "--requirepass", "opensesame"],
        },
        "Mounts": [{"Source": str(tmp_path / name), "Destination": to} for name, to in mounts.items()],
    }


@pytest.mark.parametrize(
    "secret",
    ["pw1", "p%40ss", "p@ss", "T0AB12CD", "first-line", "second-line", "from-the-shell", "opensesame"],
)
def test_secret_that_a_container_was_given_is_hidden(container, secret):
    assert hide_secrets(f"refused {secret} today", container) == "refused [redacted] today"


@pytest.mark.parametrize(
    "line", ["amqp://me:%s@queue", "user=me password=%s", '{"token": "%s"}', "Bearer %s"]
)
def test_unknown_secret_is_hidden_by_its_surroundings(container, line):
    assert hide_secrets(line % "abc123", container) == line % "[redacted]"


def test_paths_and_configuration_stay_readable(container):
    text = "password authentication failed for postgres; /var/lib/pg is full; bad line: proxy_pass web;"
    assert hide_secrets(text, container) == text
