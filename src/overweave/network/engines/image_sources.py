"""Finds out, before any change, whether hosts can get the images that they lack."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from functools import cache

from overweave.core.command import query, query_script
from overweave.core.errors import EngineError
from overweave.core.findings import Finding, error, note
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Reader
from overweave.fleet.session import Session
from overweave.remote.clients import image_archive
from overweave.remote.facts.base.parsing import get_text_at
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.packages import PackageManager
from overweave.remote.steps import ProvideImage, Step

from . import python
from .images import plan_missing_busybox, plan_needed_images, provide_images

IMAGE_ARCH_BY_MACHINE = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm",
    "armv6l": "arm",
    "i686": "386",
}
"""The architectures that `uname -m` and images call by different names."""
IMAGE_BUILD_TOOLS = {"tar": "tar", "ldd": "ldd", "docker": "Docker's command-line client"}
"""What make-image.sh needs besides coreutils, by command."""
MISSING_TOOLS_QUERY = query_script(
    'for tool; do command -v "$tool" > /dev/null || echo "$tool"; done', *IMAGE_BUILD_TOOLS
)


def check_deployment_images(session: Session, facts: FleetFacts) -> list[Finding]:
    """Return preflight's findings about the images that a deployment needs. Raises like
    `check_image_steps`."""
    fleet, steps = facts.fleet, []
    for name in fleet.names:
        host = facts.hosts[name]
        steps += provide_images(fleet, host)
        if name not in facts.engines:
            steps += plan_needed_images(fleet, host)
    if without_python := _find_hosts_without_python(session, facts):
        steps += plan_missing_busybox(facts, without_python)
    return check_image_steps(session, facts, steps)


def _find_hosts_without_python(session: Session, facts: FleetFacts) -> list[str]:
    """Return the hosts that lack Python and on which a deployment can't install it.

    Such hosts make the busybox image necessary. If no host would have to get that image anyway, return an
    empty list without checking.
    """
    lacking = python.list_hosts_without_python(facts)
    if not lacking or not plan_missing_busybox(facts, lacking):
        return []

    def is_python_uninstallable(name: str) -> bool:
        """Return whether a deployment can't install Python on this host."""
        host = facts.hosts[name]
        packages = PackageManager(host.package_manager, session.clock, session.progress)
        return not python.will_install_python(host) or bool(
            packages.find_install_problem(session.hosts[name], python.choose_python_packages(host))
        )

    return [name for name, stays in session.each(lacking, is_python_uninstallable).all().items() if stays]


def check_image_steps(session: Session, facts: FleetFacts, steps: Iterable[Step]) -> list[Finding]:
    """Return why the ``steps`` that provide Docker images would fail, host by host. A missing archive is left
    to `refuse_missing_archives`. Raises `UsageError` if an archive can't be read, or contains another
    image."""
    wanted = [
        step
        for step in steps
        if isinstance(step, ProvideImage) and (step.archive is None or step.archive.path.is_file())
    ]
    read_architectures = cache(image_archive.list_archive_architectures)
    in_archive = {step: read_architectures(step.image, step.archive) for step in wanted if step.archive}
    by_host = group_by_key((step.host, step) for step in wanted)

    def check_step(step: ProvideImage) -> Finding | None:
        """Return a finding if the host may be unable to build, pull or run the step's image, else None."""
        reader, is_running = session.hosts[step.host], facts.hosts[step.host].running
        if step.archive:
            offered = in_archive[step]
        elif not step.pulls:
            # Docker's packages bring these tools.
            return _check_image_build_tools(reader) if is_running else None
        elif not is_running:
            message = f"whether it can pull {step.image} is not known until its engine runs"
            return note("images.pull", message, host=step.host)
        else:
            try:
                offered = reader.engine.find_in_registry(step.image)
            except EngineError as e:
                message, fix = step.unavailable(e)
                return error("images.pull", message, fix=fix, host=step.host)
        needed = _find_missing_architecture(reader, offered, engine_runs=is_running)
        return _make_architecture_finding(step, offered, needed) if needed else None

    found = session.each(by_host, lambda host: [check_step(step) for step in by_host[host]]).all()
    return [finding for host_findings in found.values() for finding in host_findings if finding]


def _check_image_build_tools(reader: Reader) -> Finding | None:
    """Return an error if the host lacks a tool for building Overweave's own container image, else None."""
    answer = reader.ask(MISSING_TOOLS_QUERY)[0].stdout.split()
    tools = " and ".join(name for tool, name in IMAGE_BUILD_TOOLS.items() if tool in answer)
    if not tools:
        return None
    return error(
        "images.tools",
        f"it lacks {tools}",
        matters="it can't make the image of its anchor",
        fix=f"install {tools}, or name a busybox image under `images: probe:` in the inventory",
        host=reader.host.name,
    )


def _find_missing_architecture(reader: Reader, offered: frozenset[str], *, engine_runs: bool) -> str:
    """Return the host's architecture if it is not among those that an image is ``offered`` for, else an empty
    string."""
    if not offered:
        return ""
    machine = reader.ask(query("uname", "-m"))[0].stdout.strip()
    needed = IMAGE_ARCH_BY_MACHINE.get(machine, machine)
    if needed not in offered and engine_runs:
        # Raspberry Pi OS runs a 32-bit engine on a 64-bit kernel.
        needed = get_text_at(reader.engine.version(), "Arch") or needed
    return "" if needed in offered else to_safe_line(needed, 20)


def _make_architecture_finding(step: ProvideImage, offered: frozenset[str], needed: str) -> Finding:
    """Build the error for an image that is not available for the host's CPU architecture."""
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
