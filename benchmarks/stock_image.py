"""The image of `scripts/bench releases`: Debian's proxies, application servers and database on busybox."""

from __future__ import annotations

import hashlib
import inspect
import sys
import tempfile
from pathlib import Path

from overweave.lab import archives, packages
from overweave.lab.locking import locked
from overweave.lab.spec import cache_root

IMAGE = "stock:1"
PACKAGES = (
    *("nginx", "haproxy", "gunicorn", "python3-psycopg2", "php8.2-fpm", "php8.2-pgsql"),
    *("postgresql-15", "pgbouncer", "busybox-static"),
    # Only for the build: ldd and readlink.
    *("libc-bin", "bash", "coreutils"),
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


def ensure_archive() -> Path:
    """Return the image's archive from the lab's cache. The first call builds it from a Debian mirror."""
    sources = inspect.getsource(sys.modules[__name__]) + inspect.getsource(archives)
    archive = cache_root() / f"stock-{hashlib.sha256(sources.encode()).hexdigest()[:12]}.tar"
    cache_root().mkdir(parents=True, exist_ok=True, mode=0o700)
    with locked(cache_root() / "stock.lock"):
        if not archive.exists():
            with tempfile.TemporaryDirectory(prefix=".stock-", dir=cache_root()) as folder:
                rootfs, partial = Path(folder, "rootfs"), Path(folder, "image.tar")
                packages.download(PACKAGES, packages.SUITE, rootfs)
                partial.write_bytes(archives.archive(IMAGE, _collect_files(rootfs), CONFIG))
                partial.rename(archive)
    return archive


def _collect_files(rootfs: Path) -> archives.Layer:
    layer = archives.busybox(rootfs)
    for path in (path for pattern in PROGRAMS for path in rootfs.glob(pattern)):
        archives._add_with_libraries(layer, rootfs, f"/{path.relative_to(rootfs)}")
    for path in (path for pattern in FILES for path in rootfs.glob(pattern)):
        # An absolute link would lead to a file of this machine.
        if path.is_file() and path.resolve().is_relative_to(rootfs.resolve()) and "man" not in path.parts:
            layer.file(str(path.relative_to(rootfs)), path.read_bytes(), path.stat().st_mode & 0o777)
    for folder in ("var/lib/nginx", "var/log/nginx"):
        layer.folder(folder)
    layer.file("usr/bin/database", DATABASE.encode(), 0o755)
    return layer
