"""Runs rsync's daemon on some data, such that nothing in the data can influence it or lead it elsewhere.

The daemon's root is an empty folder, in which the data is `FOLDER`. With the data itself as the root, each
setting or library that rsync loads late would be the container's, such as /usr/lib/ssl/openssl.cnf.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.mounts import list_mounts
from overweave.agent.model.mount_paths import is_within
from overweave.agent.project.base.host_project import start_program
from overweave.agent.project.base.labels import SELINUX_LABEL

from .checksums import ACLS, HOST_ATTRIBUTES
from .placing import split_path

if TYPE_CHECKING:
    from collections.abc import Iterator

FOLDER = "data"
ADDRESS = f"source::root/{FOLDER}/"
"""What a client asks for."""
CONFIG = """\
log file = /dev/null
reverse lookup = no
[root]
path = %ROOT%
read only = yes
use chroot = yes
numeric ids = yes
uid = 0
gid = 0
filter = %FILTER%
"""
# With nodev, a device that a container swaps for a file can't be read. An inner mount may be covered by
# another, and then can't be named. The client shows a first line that is no greeting.
SCRIPT = """\
restrict() { mount -n -o remount,bind,ro,nodev,nosuid,noexec "$1"; }
prepare() {
  mount -n -t tmpfs -o mode=700 overweave "$ROOT" && printf %s "$CONFIG" > "$ROOT/config" &&
    mkdir "$ROOT/$FOLDER" && { [ -d "$VIEW" ] || : > "$VIEW"; } &&
    mount -n --rbind "$SOURCE" "$VIEW" && restrict "$VIEW" &&
    for inner; do restrict "$VIEW$inner" || :; done
}
if ! output=$(prepare "$@" 2>&1); then
  echo "@ERROR: the data can't be mounted for rsync: $output"
  exit 1
fi
exec rsync --server --daemon "--config=$ROOT/config" .
"""


def list_attribute_rules(modifiers: str, *, keeps_labels: bool) -> list[str]:
    """Return the filter rules by which rsync copies the extended attributes that are data."""
    kept = (ACLS, SELINUX_LABEL) if keeps_labels else (ACLS,)
    return [*(f"+{modifiers} {name}" for name in kept), *(f"-{modifiers} {name}" for name in HOST_ATTRIBUTES)]


@contextlib.contextmanager
def start_daemon(path: str) -> Iterator[Any]:
    """Yield a read-only daemon that serves a folder or a file on its standard streams. Only it sees its
    mounts, so they end with it."""
    inner = [m.point[len(path) :] for m in list_mounts() if m.point != path and is_within(m.point, path)]
    root = tempfile.mkdtemp(dir="/run", prefix="overweave-")
    variables = {
        "ROOT": root,
        "CONFIG": CONFIG,
        "FILTER": " ".join(list_attribute_rules("x", keeps_labels=True)),
        "FOLDER": FOLDER,
        "SOURCE": path,
        "VIEW": os.path.normpath(f"{root}/{FOLDER}/{split_path(path)[1]}"),
    }
    try:
        with start_program(
            "",
            *("unshare", "--mount", "--propagation=slave", "sh", "-c", SCRIPT, "sh", *inner),
            variables=variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            yield process
    finally:
        os.rmdir(root)
