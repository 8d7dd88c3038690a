"""Says which files a stock image writes again at each start, from its variables and mounts. Pure.

Such files alone make no container a writer. Beside others they are kept, since they may belong to those, as
/etc/passwd does to /etc/shadow. Keys, and settings that a server saves by itself, as Redis does, are data.
"""

from __future__ import annotations

import re
from typing import Any

OF_ANY_IMAGE = re.compile(
    r"/data/caddy/(instance\.uuid|last_clean\.json)"
    # Nextcloud's, and nginx-proxy's copy of a standard group.
    r"|/usr/local/etc/php/conf\.d/redis-session\.ini|/etc/nginx/dhparam/dhparam\.pem"
    r"|/opt/bitnami/(postgresql/conf/(postgresql|pg_hba)\.conf|(mariadb|mysql)/conf/my\.cnf"
    r"|mongodb/conf/mongodb\.conf|nginx/conf/nginx\.conf)"
)
OF_LINUXSERVER = re.compile(r"/etc/(passwd|group)-?|/etc/s6-overlay/s6-rc\.d/init-adduser/branding")
"""These images give their user the IDs of PUID and PGID."""
CADDY_AUTOSAVE = "/config/caddy/autosave.json"
CADDY_START = re.compile(r"(\S*/)?caddy (run|docker-proxy|reverse-proxy|file-server)\b")
CADDY_RESUMPTION = re.compile(r" (--resume|-[a-z]*r)")
"""With this option, the saved settings may be the only ones. A script may have it, too."""


def is_stock_file(path: str, entry: Any) -> bool:
    """Return whether a successor of a listed container would write this file by itself."""
    if path == CADDY_AUTOSAVE:
        command = entry.get("Command") or ""
        return bool(CADDY_START.match(command)) and not CADDY_RESUMPTION.search(command)
    is_linuxserver = (entry.get("Labels") or {}).get("build_version", "").startswith("Linuxserver.io")
    return bool(OF_ANY_IMAGE.fullmatch(path) or (is_linuxserver and OF_LINUXSERVER.fullmatch(path)))
