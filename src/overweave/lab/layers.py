"""Layers on top of an image, each built once and then cached. Hosts whose first layers agree share them."""

from __future__ import annotations

import hashlib
import inspect
import json
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path

from overweave.core.errors import LabUnavailable
from overweave.core.frozen import frozen

from .image import BUILD_SECONDS
from .locking import locked
from .shell import run
from .spec import cache_root

# Only the downloads have this machine's network: a firewall that is being set up must not find it.
BUILD = """\
set -eu
cd "$1"
mount -t overlay -o "lowerdir=$2,upperdir=$1/files,workdir=$1/work" overlay root
mount -t proc proc root/proc
mount -t tmpfs tmpfs root/run
mount -t tmpfs tmpfs root/tmp
cp fetch script root/run
[ -z "$3" ] || cp -r "$3" root/run/archives
chroot root sh -eu /run/fetch 3< /etc/resolv.conf 4< /etc/hosts
unshare --net chroot root sh -eu /run/script
"""

# The lists stay for the next layer, but where the host's own apt does not look.
APT = """\
export DEBIAN_FRONTEND=noninteractive
mirror=/var/cache/lab-mirror
apt() {
    apt-get -qq -y --no-install-recommends -o Dir::State::lists=$mirror/lists -o Dir::Cache=$mirror \\
        -o Acquire::Languages=none -o DPkg::Options::=--force-unsafe-io "$@"
}
"""

ONLINE = """\
cat <&3 > /run/resolv.conf
cat <&4 > /run/hosts
mkdir -p /run/systemd/resolve $mirror/lists/partial $mirror/archives/partial
[ ! -L /etc/resolv.conf ] || touch "$(readlink -m /etc/resolv.conf)"
mount --bind /run/resolv.conf /etc/resolv.conf
mount --bind /run/hosts /etc/hosts
apt update --error-on=any
{fetch}
umount /etc/resolv.conf /etc/hosts
"""


@frozen
class Layer:
    """The recipe for an overlayfs layer on top of a lab host's image.

    In both of its scripts, `apt` is apt-get with Debian's mirror.

    - ``files``: the files that are written first, as (mode, text) by path.
    - ``fetch``: a shell script that runs next in the image, with network access.
    - ``script``: a shell script that runs last in the image, without network access.
    - ``archives``: a folder that both scripts find as /run/archives. Other content needs another name.
    - ``hint``: what to do if the build fails.
    """

    name: str
    fetch: str
    script: str
    files: Mapping[str, tuple[int, str]]
    archives: str = ""
    hint: str = "this machine must reach a mirror of Debian, once"


def ensure_layers(rootfs: Path, layers: Sequence[Layer], progress: Callable[[str], None]) -> list[Path]:
    """Return the folders of ``layers`` on top of ``rootfs``, the topmost first.

    Builds the layers that are not cached, and raises `LabUnavailable` if that fails.
    """
    stack = [rootfs]
    for layer in layers:
        folder = cache_root() / compute_layer_key(layer, stack[0].parent.name)
        if not folder.is_dir():
            with locked(cache_root() / f"{layer.name}.lock"):
                for stale in cache_root().glob(f".{layer.name}-*.partial"):
                    shutil.rmtree(stale)
                if not folder.is_dir():
                    progress(f"building the layer {layer.name}: less than a minute, once")
                    _build(layer, stack, folder)
        stack.insert(0, folder / "files")
    return stack[:-1]


def compute_layer_key(layer: Layer, parent_key: str) -> str:
    """Return an overlayfs layer's name in the cache, which ends in a checksum of its recipe, the build
    code and ``parent_key``: the cache name of what lies below it."""
    content = json.dumps(
        [asdict(layer), parent_key, BUILD, APT, ONLINE, inspect.getsource(_build)], sort_keys=True
    )
    return f"{layer.name}-{hashlib.sha256(content.encode()).hexdigest()[:12]}"


def _build(layer: Layer, below: Sequence[Path], folder: Path) -> None:
    partial = folder.with_name(f".{folder.name}.partial")
    try:
        for name in ("files", "work", "root"):
            (partial / name).mkdir(parents=True)
        for name, (mode, text) in layer.files.items():
            path = partial / "files" / name.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(mode)
        (partial / "fetch").write_text(APT + ONLINE.format(fetch=layer.fetch) if layer.fetch else "")
        (partial / "script").write_text(APT + layer.script)
        built = run(
            *("setpriv", "--pdeathsig", "KILL"),
            *("unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc"),
            *("sh", "-c", BUILD, "sh", str(partial), ":".join(map(str, below)), layer.archives),
            timeout=BUILD_SECONDS,
        )
        if not built.ok:
            end = "\n".join(f"    {line}" for line in (built.stderr or built.stdout).splitlines()[-10:])
            raise LabUnavailable(f"the layer {layer.name} could not be built:\n{end}", hint=layer.hint)
        shutil.rmtree(partial / "work")
        partial.rename(folder)
    finally:
        shutil.rmtree(partial, ignore_errors=True)
