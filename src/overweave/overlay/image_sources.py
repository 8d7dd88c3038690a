"""Finds out, before any change, whether hosts can get the images that they lack; and lends images to a
proof."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterable, Iterator
from functools import cache

from overweave.core.command import query, query_script
from overweave.core.errors import EngineError, refuse
from overweave.core.findings import Finding, error, note, refusals
from overweave.core.grouping import grouped
from overweave.core.image_names import listed_name
from overweave.core.printable import one_line
from overweave.core.protocols import Reader, unless_gone
from overweave.remote.clients import image_archive
from overweave.remote.facts.engine import parse_images
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.parsing import text_at
from overweave.remote.packages import Packages
from overweave.remote.steps import ProvideImage, Stage, Step, make_plan

from . import python
from .images import missing_archive, needed_images, provide_busybox, provide_images
from .session import Session

KERNELS = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv6l": "arm", "i686": "386"}
"""The architectures that `uname -m` and images call by different names."""
TOOLS = {"tar": "tar", "ldd": "ldd", "docker": "Docker's command-line client"}
"""What make-image.sh needs besides coreutils, by command."""
LACKING_TOOLS = query_script('for tool; do command -v "$tool" > /dev/null || echo "$tool"; done', *TOOLS)


def of_deployment(session: Session, facts: FleetFacts) -> list[Finding]:
    """What preflight finds about images. Raises like `problems`."""
    fleet, steps = facts.fleet, []
    for name in fleet.names:
        host = facts.hosts[name]
        steps += provide_images(fleet, host)
        if name not in facts.engines:
            steps += needed_images(fleet, host)
    if stay_without := _staying_without_python(session, facts):
        steps += provide_busybox(facts, stay_without)
    return problems(session, facts, steps)


def _staying_without_python(session: Session, facts: FleetFacts) -> list[str]:
    """The hosts without Python that a deployment can't give one. Tries that only if it decides on an
    image."""
    lacking = python.lacking(facts)
    if not lacking or not provide_busybox(facts, lacking):
        return []

    def stays_without(name: str) -> bool:
        host = facts.hosts[name]
        packages = Packages(host.package_manager, session.clock, session.progress)
        return not python.gets_python(host) or bool(
            packages.why_uninstallable(session.hosts[name], python.packages_of(host))
        )

    return [name for name, stays in session.each(lacking, stays_without).all().items() if stays]


def problems(session: Session, facts: FleetFacts, steps: Iterable[Step]) -> list[Finding]:
    """Why those ``steps`` that provide images would fail, host by host. A missing archive is left to
    `missing_archives`. Raises `UsageError` if an archive can't be read, or has another image."""
    wanted = [
        step
        for step in steps
        if isinstance(step, ProvideImage) and (step.archive is None or step.archive.path.is_file())
    ]
    read = cache(image_archive.architectures)
    in_archive = {step: read(step.image, step.archive) for step in wanted if step.archive}
    by_host = grouped((step.host, step) for step in wanted)

    def of_step(step: ProvideImage) -> Finding | None:
        reader, runs = session.hosts[step.host], facts.hosts[step.host].running
        if step.archive:
            offered = in_archive[step]
        elif not step.pulls:
            # Docker's packages bring these tools.
            return _lacking_tools(reader) if runs else None
        elif not runs:
            seen = f"whether it can pull {step.image} is not known until its engine runs"
            return note("images.pull", seen, host=step.host)
        else:
            try:
                offered = reader.engine.find_in_registry(step.image)
            except EngineError as e:
                seen, fix = step.unavailable(e)
                return error("images.pull", seen, fix=fix, host=step.host)
        needed = _unserved(reader, offered, engine_runs=runs)
        return _wrong_architecture(step, offered, needed) if needed else None

    found = session.each(by_host, lambda host: [of_step(step) for step in by_host[host]]).all()
    return [finding for of_host in found.values() for finding in of_host if finding]


def _lacking_tools(reader: Reader) -> Finding | None:
    answer = reader.ask(LACKING_TOOLS)[0].stdout.split()
    tools = " and ".join(name for tool, name in TOOLS.items() if tool in answer)
    if not tools:
        return None
    return error(
        "images.tools",
        f"it lacks {tools}",
        matters="it can't make the image of its anchor",
        fix=f"install {tools}, or name a busybox image under `images: probe:` in the inventory",
        host=reader.host.name,
    )


def _unserved(reader: Reader, offered: frozenset[str], *, engine_runs: bool) -> str:
    """The host's architecture, if an image is ``offered`` only for others; else ""."""
    if not offered:
        return ""
    machine = reader.ask(query("uname", "-m"))[0].stdout.strip()
    needed = KERNELS.get(machine, machine)
    if needed not in offered and engine_runs:
        # Raspberry Pi OS runs a 32-bit engine on a 64-bit kernel.
        needed = text_at(reader.engine.version(), "Arch") or needed
    return "" if needed in offered else one_line(needed, 20)


def _wrong_architecture(step: ProvideImage, offered: frozenset[str], needed: str) -> Finding:
    source, fix = "its registry", step.otherwise or "name another image in the inventory"
    if step.archive:
        pull = shlex.join(("docker", "pull", "--platform", f"linux/{needed}", step.image))
        save = shlex.join(("docker", "save", "-o", str(step.archive.path), step.image))
        source = f"image archive {step.archive.path}"
        fix = f"run `{pull} && {save}`; hosts of several architectures need an OCI archive that has them all"
    return error(
        "images.architecture",
        f"{source} has {step.image} for {', '.join(sorted(offered))}, and the host needs {needed}",
        matters="its containers would end with 'exec format error'",
        fix=fix,
        host=step.host,
    )


@contextlib.contextmanager
def lent(session: Session, facts: FleetFacts, wanted: Iterable[ProvideImage]) -> Iterator[None]:
    """Hosts that lack their ``wanted`` images have them for the length of a block. Raises `Refused`, before
    any change, if one can't get them."""
    # Imported late: preflight does not need the modules that change hosts.
    from .changes import apply_plan

    distinct = {(step.host, step.image): step for step in wanted}
    by_host = grouped((host, step) for (host, _), step in distinct.items())

    def lacking(host: str) -> list[ProvideImage]:
        # Not from the facts: since then, another reader may have brought or removed an image.
        images = parse_images(session.hosts[host].engine.images())
        return [step for step in by_host[host] if listed_name(step.image) not in images]

    def remove(host: str) -> None:
        for step in of_hosts[host]:
            unless_gone(session.hosts[host].engine.remove_image, step.image)

    with session.turn():
        of_hosts = session.each(by_host, lacking).all()
        steps = tuple(step for of_host in of_hosts.values() for step in of_host)
        archives = {step.image: step.archive for step in steps if step.archive}
        refuse([missing_archive(image, a.path) for image, a in archives.items() if not a.path.is_file()])
        refuse(refusals(problems(session, facts, steps)))
        try:
            if plan := make_plan(Stage("image", steps)):
                apply_plan(session, plan)
            yield
        finally:
            with session.cancel.lifted():
                session.each(of_hosts, remove)
