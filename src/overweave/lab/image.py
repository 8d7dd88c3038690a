"""The image of an engine: a root file system and container images, built once and then cached."""

from __future__ import annotations

import hashlib
import inspect
import json
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import asdict
from pathlib import Path

from overweave.core.errors import LabUnavailable
from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from . import archives, recipe
from .locking import locked
from .shell import run
from .spec import cache_root

BUILD_SECONDS = 900
APT_DATE_SETTINGS = ("Acquire::Check-Valid-Until", "Acquire::Check-Date")
"""Apt settings for a frozen mirror, whose package lists have expired."""
SECURITY_FETCH_ERROR = "Failed to fetch http://security.debian.org/"
FALLBACK_MIRROR = "http://deb.debian.org/debian"
"""The mirror to use when a suite's security updates are gone. Given a mirror, mmdebstrap fetches only the
suite itself, which Debian keeps for longer than its security updates."""


@frozen
class Image:
    """A built and cached base image for lab hosts: a Debian root file system, and archives of container
    images."""

    folder: Path

    @property
    def rootfs(self) -> Path:
        return self.folder / "rootfs"

    @property
    def archives(self) -> Mapping[str, Path]:
        """Container images by name, as files that ``docker load`` takes."""
        self.check_exists()
        names: dict[str, str] = json.loads((self.folder / "images.json").read_text())
        return {name: self.folder / file for name, file in names.items()}

    def check_exists(self) -> None:
        """Check that the image is still in the cache, and raise `LabUnavailable` if it was removed."""
        check_in_cache(self.folder, self.rootfs.name)


def check_in_cache(folder: Path, part: str = "") -> None:
    """Raise `LabUnavailable` if a lab's folder in the cache, or its subfolder ``part``, was removed."""
    if not (folder / part).is_dir():
        raise LabUnavailable(
            f"{folder} is gone, and the lab needs it",
            hint="make the lab again: `overweave lab.down`, then `overweave lab.up`",
        )


def merge_container_images(images: Iterable[Image]) -> Mapping[str, Path]:
    """Return the archives of all ``images`` by container image name, keeping the first version found of each
    repository."""
    by_repository: dict[str, tuple[str, Path]] = {}
    for image in images:
        for name, path in image.archives.items():
            by_repository.setdefault(repository(name), (name, path))
    return dict(by_repository.values())


def repository(name: str) -> str:
    """Return the repository of a container image: ``consul`` for ``consul:1.8.7``."""
    return name.partition(":")[0]


def compute_image_key(image_recipe: recipe.Recipe) -> str:
    """Return an image's name in the cache: the suite, and 12 hex digits of a checksum over everything that
    determines its content. That includes the code that turns a recipe into files."""
    digest = hashlib.sha256(json.dumps(asdict(image_recipe), sort_keys=True).encode())
    for code in (_build, archives):
        digest.update(inspect.getsource(code).encode())
    return f"{image_recipe.suite}-{digest.hexdigest()[:12]}"


def find_cached_image(engine: str) -> Image | None:
    """Return the base image for lab hosts with the Docker variant ``engine``, or None if it is not built yet
    or this user may not open the cache, which only root can. Raises `UsageError` for an unknown variant."""
    image_recipe = recipe.get_recipe(engine)
    if not os.access(cache_root(), os.X_OK, effective_ids=True):
        return None
    image = Image(cache_root() / compute_image_key(image_recipe))
    return image if image.folder.is_dir() else None


def ensure_engine_image(engine: str, progress: Callable[[str], None]) -> Image:
    """Return the base image for lab hosts with the Docker variant ``engine``, building it if it is not
    cached.

    If the build fails, `LabUnavailable` suggests the other variants: a mirror may still have their Debian
    suites.
    """
    image_recipe = recipe.get_recipe(engine)
    try:
        return ensure_recipe_image(image_recipe, progress)
    except LabUnavailable as error:
        other_engines = ", ".join(name for name in recipe.RECIPES if name != engine)
        raise LabUnavailable(
            f"there is no image for the engine {engine}: {error.message}",
            hint=f"{error.hint}; or choose another engine: {other_engines}",
        ) from error


def ensure_recipe_image(
    image_recipe: recipe.Recipe, progress: Callable[[str], None], mirror: str = ""
) -> Image:
    """Return a recipe's image, building it if it is not cached. ``mirror`` is the address of a Debian mirror,
    or "" for mmdebstrap's default.

    Only one build runs at a time. The next build removes the folder that a killed one has left.
    """
    image = Image(cache_root() / compute_image_key(image_recipe))
    # The images have old programs on purpose, and some are setuid: no other user of this machine may run
    # them.
    cache_root().mkdir(parents=True, exist_ok=True)
    cache_root().chmod(0o700)
    if image.folder.is_dir():
        return image
    with locked(cache_root() / f"{image_recipe.suite}.lock"):
        for stale in cache_root().glob(f".{image_recipe.suite}-*.partial"):
            shutil.rmtree(stale)
        if image.folder.is_dir():
            return image
        try:
            _build_atomically(image_recipe, image, progress, mirror)
        except LabUnavailable as error:
            if mirror or SECURITY_FETCH_ERROR not in error.message:
                raise
            progress(f"the security updates of {image_recipe.suite} can't be fetched: going on without them")
            _build_atomically(image_recipe, image, progress, FALLBACK_MIRROR)
    return image


def _build_atomically(
    image_recipe: recipe.Recipe, image: Image, progress: Callable[[str], None], mirror: str
) -> None:
    """Build an image in a temporary folder, and move it into the cache once it is complete."""
    partial = image.folder.with_name(f".{image.folder.name}.partial")
    partial.mkdir(parents=True)
    try:
        _build(image_recipe, Image(partial), progress, mirror)
        partial.rename(image.folder)
    finally:
        shutil.rmtree(partial, ignore_errors=True)


def apt_options() -> Iterator[str]:
    """Yield this machine's apt settings about date checks. mmdebstrap runs its own apt, which does not read
    them."""
    for name in APT_DATE_SETTINGS:
        output = run("apt-config", "shell", "VALUE", name).stdout
        if value := output.strip().removeprefix("VALUE=").strip("'"):
            yield f'{name} "{value}"'


def _build(wanted: recipe.Recipe, image: Image, progress: Callable[[str], None], mirror: str) -> None:
    progress(f"building the image of {wanted.suite}: about half a minute, once")
    hook = image.folder / "customize"
    hook.write_text(wanted.customize)
    # In a pid namespace of its own, and killed with us: nothing of a killed build goes on downloading.
    built = run(
        *("setpriv", "--pdeathsig", "KILL"),
        *("unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc"),
        *("mmdebstrap", "--variant=minbase", "--format=directory"),
        *(f"--aptopt={option}" for option in apt_options()),
        f"--include={','.join(wanted.packages)}",
        f'--customize-hook=chroot "$1" sh -eu < {hook}',
        wanted.suite,
        str(image.rootfs),
        *([mirror] if mirror else []),
        timeout=BUILD_SECONDS,
    )
    if not built.ok:
        errors = [line for line in built.output.splitlines() if line and not line.startswith("I: ")]
        end = "\n".join(f"    {line}" for line in errors[-10:])
        raise LabUnavailable(
            f"the image of {wanted.suite} could not be built:\n{end}",
            hint=f"this machine must reach a mirror of Debian that has {wanted.suite}, once",
        )
    hook.unlink()
    for name, (mode, text) in wanted.files.items():
        path = image.rootfs / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)
    progress("packing the container images")
    write_atomically(
        image.folder / "images.json", json.dumps(archives.write_archives(image.rootfs, image.folder))
    )
