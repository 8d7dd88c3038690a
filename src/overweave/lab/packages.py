"""Debian packages that hosts can install without a network: those of WireGuard.

Like most real hosts, a lab host starts without them. `apt-get install wireguard-tools wireguard-go` takes
them from a folder of this machine that all hosts share.
"""

from __future__ import annotations

import hashlib
import inspect
import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from overweave.core.errors import LabUnavailable

from .image import BUILD_SECONDS, apt_options
from .locking import locked
from .shell import must, run
from .spec import cache_root

NAMES = ("wireguard-tools", "wireguard-go")
SUITE = "bookworm"
"""The packages are from this suite. Later ones can install them, too."""

OLD_SUITE = "bullseye"
"""It has no wireguard-go, and its C library is too old for that of `SUITE`."""

MOUNT = Path("/srv/packages")
"""Where a host finds the packages for its suite."""

SOURCE = f"deb [trusted=yes lang=none] file:{MOUNT} ./\n"

# As the kernel's modules ask for it on a real machine.
TUN = "c /dev/net/tun 0666 root root - 10:200\n"

PROGRAM = """\
#!/bin/sh
# This host's C library is too old for the program, so both have their own folder.
exec {folder}/ld.so --library-path {folder} {folder}/{name} "$@"
"""

# The program would go into the background by starting itself again, which fails under another loader.
DAEMON = """\
#!/bin/sh
# This host's C library is too old for the program, so both have their own folder.
run() {{
    exec {folder}/ld.so --library-path {folder} {folder}/{name} "$@"
}}
interface=$1
if [ "${{interface#-}}" != "$interface" ] || [ -e "/sys/class/net/$interface" ]; then
    run "$@"
fi
socket=/var/run/wireguard/$interface.sock
rm -f "$socket"
run --foreground "$interface" < /dev/null > /dev/null 2>&1 &
until [ -S "$socket" ]; do
    kill -0 $! || exit 1
    sleep 0.05
done
"""


def folder() -> Path:
    """Where the packages are kept, one folder for each kind of suite. It exists once they are complete."""
    digest = hashlib.sha256(inspect.getsource(sys.modules[__name__]).encode())
    return cache_root() / f"packages-{digest.hexdigest()[:12]}"


def for_suite(suite: str) -> Path:
    """The folder with the packages for the hosts of a suite."""
    return folder() / (OLD_SUITE if suite == OLD_SUITE else SUITE)


def ensure(progress: Callable[[str], None]) -> None:
    """Fetch the packages from a mirror of Debian, unless they are there.

    A lab also works without them, so a failure is only reported to ``progress``.
    """
    if folder().is_dir():
        return
    cache_root().mkdir(parents=True, exist_ok=True)
    with locked(cache_root() / "packages.lock"):
        for stale in cache_root().glob(".packages-*.partial"):
            shutil.rmtree(stale)
        if folder().is_dir():
            return
        partial = folder().with_name(f".{folder().name}.partial")
        try:
            _build(partial, progress)
            partial.rename(folder())
        except LabUnavailable as error:
            progress(f"lab hosts can't install WireGuard: {error.message}; {error.hint}")
        finally:
            shutil.rmtree(partial, ignore_errors=True)


def offer(disk: Path) -> None:
    """Let a new host install the packages. ``disk`` is its root folder."""
    lists = disk / "var/lib/apt/lists"
    for path in (disk / "etc/apt", disk / "etc/tmpfiles.d", lists):
        path.mkdir(parents=True, exist_ok=True)
    (disk / "etc/apt/sources.list").write_text(SOURCE)
    (disk / "etc/tmpfiles.d/tun.conf").write_text(TUN)
    # As `apt-get update` has it.
    (lists / f"{str(MOUNT).replace('/', '_')}_._Packages").symlink_to(MOUNT / "Packages")


def download(names: Sequence[str], suite: str, rootfs: Path, mirror: str = "") -> None:
    """Unpack packages and all that they need into ``rootfs``, whose cache of apt keeps the archives. With a
    ``mirror``, they lack the suite's later security updates. Raises `LabUnavailable`."""
    rootfs.mkdir(parents=True)
    fetched = run(
        *("setpriv", "--pdeathsig", "KILL"),
        *("unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc"),
        *("mmdebstrap", "--variant=extract", "--format=directory", "--skip=cleanup/apt/cache"),
        *(f"--aptopt={option}" for option in apt_options()),
        *(f"--include={','.join(names)}", suite, str(rootfs)),
        *([mirror] if mirror else []),
        timeout=BUILD_SECONDS,
    )
    if not fetched.ok:
        raise LabUnavailable(
            fetched.output.strip().rpartition("\n")[2],
            hint="the next `overweave lab.up` tries again; it must reach a mirror of Debian that has "
            f"{suite}",
        )


def write_index(archives: Path) -> None:
    """Make a folder a repository for apt."""
    (archives / "Packages").write_text("\n".join(map(_entry, sorted(archives.glob("*.deb")))))


def _build(partial: Path, progress: Callable[[str], None]) -> None:
    progress("fetching the packages of WireGuard: some seconds, once")
    rootfs = partial / "rootfs"
    download(NAMES, SUITE, rootfs)
    for suite in (SUITE, OLD_SUITE):
        (partial / suite).mkdir()
    for name in NAMES:
        package = next(rootfs.glob(f"var/cache/apt/archives/{name}_*.deb"))
        _pack_with_library(package, rootfs, partial / OLD_SUITE / package.name)
        package.rename(partial / SUITE / package.name)
    for suite in (SUITE, OLD_SUITE):
        write_index(partial / suite)
    shutil.rmtree(rootfs)


def _pack_with_library(package: Path, rootfs: Path, result: Path) -> None:
    """Pack a package again, with the C library in ``rootfs`` for its programs alone."""
    name = package.name.partition("_")[0]
    tree = rootfs.with_name(name)
    must("dpkg-deb", "--raw-extract", str(package), str(tree))
    control = tree / "DEBIAN/control"
    lines = control.read_text().splitlines(keepends=True)
    control.write_text("".join(line for line in lines if not line.startswith("Depends:")))
    (tree / "DEBIAN/md5sums").unlink()
    own = Path("/usr/lib", name)
    inside = tree / own.relative_to("/")
    inside.mkdir(parents=True)
    library = next(rootfs.glob("lib/*/libc.so.6"))
    shutil.copy(library, inside / "libc.so.6")
    shutil.copy(next(library.parent.glob("ld-linux-*.so.*")), inside / "ld.so")
    for program in [
        path for path in (tree / "usr/bin").iterdir() if path.read_bytes().startswith(b"\x7fELF")
    ]:
        program.rename(inside / program.name)
        script = DAEMON if program.name == "wireguard-go" else PROGRAM
        program.write_text(script.format(folder=own, name=program.name))
        program.chmod(0o755)
    # Debian 11 can't read every compression that a later dpkg may use by default.
    must("dpkg-deb", "--root-owner-group", "-Zgzip", "--build", str(tree), str(result))
    shutil.rmtree(tree)


def _entry(package: Path) -> str:
    """A package as apt's index lists it."""
    content = package.read_bytes()
    return (
        must("dpkg-deb", "--field", str(package))
        + f"Filename: ./{package.name}\n"
        + f"Size: {len(content)}\n"
        + f"SHA256: {hashlib.sha256(content).hexdigest()}\n"
    )
