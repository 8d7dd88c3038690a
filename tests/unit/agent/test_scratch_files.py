"""Which of a container's own files may be lost with it."""

import pytest

from overweave.agent.project.containers.written_files import FOREIGN, SCRATCH, has_own_files


@pytest.mark.parametrize(
    "path",
    [
        "/etc/nginx/conf.d/default.conf",
        "/var/cache/nginx/proxy_temp/1",
        "/run/nginx.pid",
        "/var/run/postgresql/.s.PGSQL.5432.lock",
        "/usr/local/apache2/logs/httpd.pid",
        "/usr/local/lib/python3.12/__pycache__/os.cpython-312.pyc",
        "/root/.npm/_update-notifier-last-checked",
        "/app/storage/logs/laravel.log",
        "/tmp/hsperfdata_root/1",
        "/supervisord.log",
        "/usr/sbin/docker-init",
        "/var/lib/postgresql/.psql_history",
        "/root/.rediscli_history",
    ],
)
def test_what_stateless_images_write_is_scratch(path):
    assert SCRATCH.search(path) or FOREIGN.search(path)


@pytest.mark.parametrize(
    "path",
    [
        "/app/notes.sqlite",
        "/app/.order_history",
        "/app/leveldb/000003.log",
        "/app/templates/index.html",
        "/app/catalog/items.json",
        "/app/run/results.csv",
        "/etc/ssh/ssh_host_ed25519_key",
        "/etc/wireguard/wg0.conf",
        "/var/www/html/uploads/a.jpg",
    ],
)
def test_anything_else_is_data(path):
    assert not SCRATCH.search(path)
    assert not FOREIGN.search(path)


AUTOSAVE = "/config/caddy/autosave.json"
LINUXSERVER = {"Labels": {"build_version": "Linuxserver.io version:- 1.2-ls3 Build-date:- 2027-01-01"}}


@pytest.mark.parametrize(
    ("entry", "paths", "is_writer"),
    [
        (
            {"Command": "caddy run --config /a --adapter caddyfile"},
            f"{AUTOSAVE} /data/caddy/instance.uuid",
            False,
        ),
        ({"Command": "/bin/caddy docker-proxy"}, AUTOSAVE, False),
        ({"Command": "caddy run --resume"}, AUTOSAVE, True),
        ({"Command": "caddy run -er"}, AUTOSAVE, True),
        ({"Command": "/start.sh"}, AUTOSAVE, True),
        ({"Command": "caddy run"}, f"{AUTOSAVE} /data/caddy/pki/authorities/local/root.key", True),
        (LINUXSERVER, "/etc/passwd /etc/passwd- /etc/group", False),
        (LINUXSERVER, "/etc/passwd /etc/shadow", True),
        ({}, "/etc/passwd", True),
        ({}, "/usr/local/etc/php/conf.d/redis-session.ini", False),
        ({}, "/opt/bitnami/postgresql/conf/pg_hba.conf", False),
        ({}, "/opt/bitnami/redis/etc/redis.conf", True),
        ({}, "/opt/bitnami/nginx/conf/bitnami/certs/server.key", True),
    ],
)
def test_what_a_stock_image_writes_at_each_start_makes_no_writer(entry, paths, is_writer):
    assert has_own_files(entry, paths.split()) == is_writer
