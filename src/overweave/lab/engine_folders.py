"""Engines from a folder with Docker's programs, such as Docker's static download.

A lab keeps a copy of the programs in the cache, so it can still grow after the folder has changed or gone.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from overweave.core.errors import UsageError

from .layers import Layer
from .locking import locked
from .recipe import RECIPES, get_recipe, is_engine_folder
from .spec import cache_root

PROGRAMS = (
    *("dockerd", "docker", "docker-proxy", "docker-init"),
    *("containerd", "containerd-shim-runc-v2", "ctr", "runc"),
)
PLUGINS = ("docker-compose", "docker-buildx")
PLUGIN_FOLDER = "/usr/libexec/docker/cli-plugins"

# Each program takes the place of Debian's, so units, PATH and the engine's own search all find it.
REPLACE_PROGRAMS = f"""\
cd /run/archives
./dockerd --version
for name in *; do
    # Not every program knows the option. These codes say that it could not even start.
    "./$name" --version > /dev/null 2> /run/said || [ $? -lt 126 ] || {{ cat /run/said >&2; exit 1; }}
done
replace_programs() {{
    for name in {" ".join(PROGRAMS)}; do
        [ -f "/run/archives/$name" ] || continue
        # Only the first: /usr/bin/runc is a link to the one in sbin.
        for path in "$1/usr/sbin/$name" "$1/usr/bin/$name"; do
            [ -e "$path" ] || [ -L "$path" ] || continue
            install "/run/archives/$name" "$path"
            break
        done
    done
}}
"""

INSTALL_SCRIPT = f"""\
{REPLACE_PROGRAMS}
replace_programs ''
for name in {" ".join(PLUGINS)}; do
    [ ! -f "$name" ] || install -D "$name" "{PLUGIN_FOLDER}/$name"
done
"""

REPACK_SCRIPT = f"""\
{REPLACE_PROGRAMS}
cd /srv/engine
rm Packages
for archive in *.deb; do
    dpkg-deb --raw-extract "$archive" /tmp/package
    replace_programs /tmp/package
    rm -f /tmp/package/DEBIAN/md5sums
    dpkg-deb -Zzstd -z1 --build /tmp/package "$archive"
    rm -r /tmp/package
    index_package "$archive"
done
"""

INDEX_PACKAGE = """\
index_package() {
    dpkg-deb --field "$1"
    echo "Filename: ./$1"
    echo "Size: $(stat -c %s "$1")"
    echo "SHA256: $(sha256sum "$1" | cut -d ' ' -f 1)"
    echo
} >> Packages
"""
"""A shell function that adds a package to the index of the repository in the current folder."""


def parse_engine(text: str) -> str:
    """Return an entry of ``--engine`` as a lab saves it: a name from `RECIPES`, or a folder's absolute path.

    Raises `UsageError` for anything else, and for a folder without dockerd.
    """
    if text in RECIPES or not ("/" in text or os.path.exists(text)):
        get_recipe(text)
        return text
    folder = Path(os.path.abspath(os.path.expanduser(text)))
    if not os.path.isdir(folder):
        reason = "is not a folder" if os.path.exists(folder) else "does not exist"
        raise UsageError(
            f"{folder} can't be the engine of lab hosts: it {reason}",
            hint="name the folder that has dockerd; unpack Docker's static download with `tar -xf` first",
        )
    if not os.path.isfile(folder / "dockerd"):
        inner = min((path.parent for path in folder.glob("*/dockerd")), default=None)
        raise UsageError(
            f"{folder} can't be the engine of lab hosts: it has no dockerd",
            hint=f"name {inner}" if inner else "name the folder that has dockerd, or put one there",
        )
    for name in (*PROGRAMS, *PLUGINS):
        if os.path.lexists(folder / name) and not os.path.isfile(folder / name):
            raise UsageError(
                f"{folder} can't be the engine of lab hosts: its {name} is neither a file nor a link to one",
                hint=f"put the program there, or remove {name}, and the hosts keep their own",
            )
    return str(folder)


def compute_programs_key(folder: Path) -> str:
    """Return the name in the cache for Docker's programs in a folder. It depends on their content alone."""
    digest = hashlib.sha256()
    for program in _list_programs(folder):
        with program.open("rb") as file:
            digest.update(program.name.encode() + hashlib.file_digest(file, "sha256").digest())
    return f"programs-{digest.hexdigest()[:12]}"


def ensure_copy(folder: Path) -> Path:
    """Return the cache's copy of Docker's programs in a folder, and make it if it is missing."""
    copy = cache_root() / compute_programs_key(folder)
    if copy.is_dir():
        return copy
    with locked(cache_root() / "programs.lock"):
        partial = cache_root() / ".programs.partial"
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir()
        try:
            for program in _list_programs(folder):
                shutil.copyfile(program, partial / program.name)
                (partial / program.name).chmod(0o755)
            # A build may have written to the folder since it was read.
            copy = cache_root() / compute_programs_key(partial)
            if not copy.is_dir():
                partial.rename(copy)
        finally:
            shutil.rmtree(partial, ignore_errors=True)
    return copy


def ensure_copies(engines: Sequence[str]) -> tuple[str, ...]:
    """Return the cache's copy of each engine that is a folder, and "" for each other. Empty if none is."""
    copies = tuple(str(ensure_copy(Path(engine))) if is_engine_folder(engine) else "" for engine in engines)
    return copies if any(copies) else ()


def make_layer(copy: Path, *, fresh: bool) -> Layer:
    """Return the recipe for a layer with the programs that `ensure_copy` has copied.

    A ``fresh`` host has no Docker yet, so the programs go into the packages that it can install.
    """
    return Layer(
        "engine-packages" if fresh else "engine",
        "",
        INDEX_PACKAGE + REPACK_SCRIPT if fresh else INSTALL_SCRIPT,
        {},
        str(copy),
        hint="the programs in the folder of --engine must be built for Linux and this machine's processor, "
        "and need no library that Debian lacks, like those of Docker's static download",
    )


def _list_programs(folder: Path) -> list[Path]:
    return [folder / name for name in (*PROGRAMS, *PLUGINS) if (folder / name).is_file()]
