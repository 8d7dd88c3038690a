"""The images of `scripts/bench releases`: Debian's proxies, application servers and database on busybox."""

from __future__ import annotations

from benchmarks.debian_image import DebianImage

IMAGE = "stock:1"
PACKAGES = (
    *("nginx", "haproxy", "gunicorn", "python3-psycopg2", "php8.2-fpm", "php8.2-pgsql"),
    *("postgresql-15", "pgbouncer"),
)
POSTGRESQL = "usr/lib/postgresql/15"
PROGRAMS = (
    *(f"usr/sbin/{name}" for name in ("nginx", "haproxy", "pgbouncer", "php-fpm8.2")),
    *(f"{POSTGRESQL}/bin/{name}" for name in ("postgres", "initdb", "psql", "pgbench")),
    *(f"{POSTGRESQL}/lib/{name}.so" for name in ("dict_snowball", "plpgsql")),
    *("usr/bin/python3", "usr/lib/php/*/pgsql.so", "usr/lib/python3*/**/*.so"),
)
FILES = (
    *("usr/bin/gunicorn", "usr/lib/python3*/**/*.py", "usr/lib/python3/dist-packages/gunicorn-*/*"),
    *("etc/nginx/fastcgi_params", "usr/share/postgresql/15/**/*", "usr/share/zoneinfo/Etc/UTC"),
)
CONFIG = {"Env": [f"PATH=/usr/sbin:/usr/bin:/bin:/{POSTGRESQL}/bin"]}
DATABASE = """\
#!/bin/sh -e
[ -d /tmp/data ] || initdb --no-sync -U postgres /tmp/data
echo host all all all trust > /tmp/data/pg_hba.conf
exec postgres -F -D /tmp/data -h 0.0.0.0 -k ""
"""
STOCK = DebianImage(
    IMAGE,
    PACKAGES,
    PROGRAMS,
    FILES,
    folders={"var/lib/nginx": 0o755, "var/log/nginx": 0o755},
    scripts={"usr/bin/database": DATABASE},
    config=CONFIG,
)
EDGE = DebianImage(
    "debian-edge:1",
    ("caddy", "keepalived"),
    ("usr/bin/caddy", "usr/sbin/keepalived"),
    files=("**/keepalived.config-opts",),
)
ensure_archive = STOCK.ensure_archive
