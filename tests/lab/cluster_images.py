"""Debian's replicated servers as images. Each also has busybox, and none declares a volume or a command."""

from __future__ import annotations

from benchmarks.debian_image import DebianImage

POSTGRESQL = "usr/lib/postgresql/17"

ETCD = DebianImage("debian-etcd:1", ("etcd-server", "etcd-client"), ("usr/bin/etcd", "usr/bin/etcdctl"))
REDIS = DebianImage(
    "debian-redis:1",
    ("redis-server",),
    ("usr/bin/redis-server", "usr/bin/redis-cli", "usr/bin/getent"),
    folders={"data": 0o777},
)
"""`redis-server FILE --sentinel` is Sentinel."""
GALERA = DebianImage(
    "debian-galera:1",
    ("mariadb-server", "galera-4", "rsync", "iproute2", "procps", "findutils", "grep", "sed", "diffutils"),
    (
        *("usr/sbin/mariadbd", "usr/lib/galera/libgalera_smm.so"),
        *(f"usr/bin/{name}" for name in ("mariadb", "my_print_defaults", "resolveip", "rsync")),
        # The script that copies the data to a new member needs more than busybox has.
        *(f"bin/{name}" for name in ("bash", "ss", "ps", "grep", "sed")),
        *(f"usr/bin/{name}" for name in ("find", "xargs", "diff", "env")),
    ),
    files=(
        "usr/bin/mariadb-install-db",
        "usr/bin/wsrep_*",
        "usr/share/mysql/*.sql",
        "usr/share/mysql/english/*",
    ),
    folders={"data": 0o777, "run/mysqld": 0o777, "usr/lib/mysql/plugin": 0o755},
)
PATRONI = DebianImage(
    "debian-patroni:1",
    ("patroni", "python3-etcd", "python3-psycopg2", "postgresql-17"),
    (
        *(f"{POSTGRESQL}/bin/{name}" for name in ("postgres", "initdb", "psql", "pg_ctl", "pg_isready")),
        *(
            f"{POSTGRESQL}/bin/pg_{name}"
            for name in ("basebackup", "controldata", "dump", "rewind", "waldump")
        ),
        *(f"{POSTGRESQL}/lib/{name}.so" for name in ("dict_snowball", "plpgsql", "libpqwalreceiver")),
        *("usr/bin/python3", "usr/lib/python3*/**/*.so"),
    ),
    files=(
        *("usr/bin/patroni*", "usr/lib/python3*/**/*.py", "usr/lib/python3/dist-packages/*-info/*"),
        "usr/lib/python3/dist-packages/patroni/**/*.yml",
        *("usr/share/postgresql/17/**/*", "usr/share/zoneinfo/Etc/UTC"),
    ),
    folders={"var/run/postgresql": 0o777},
    config={"Env": [f"PATH=/usr/sbin:/usr/bin:/bin:/{POSTGRESQL}/bin"]},
    suite="trixie",
)
KEEPALIVED = DebianImage(
    "debian-keepalived:1",
    ("keepalived",),
    ("usr/sbin/keepalived",),
    files=("**/keepalived.config-opts",),
    suite="trixie",
)
NGINX = DebianImage(
    "debian-nginx:1",
    ("nginx",),
    ("usr/sbin/nginx",),
    folders={"var/lib/nginx": 0o755, "var/log/nginx": 0o755},
    suite="trixie",
)
