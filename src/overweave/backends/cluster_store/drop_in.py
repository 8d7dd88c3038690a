"""The steps for the drop-in that gives an engine its cluster flags. Pure."""

from __future__ import annotations

from overweave.remote.facts.docker.docker_unit import DROP_IN, FORMER_DROP_IN, DockerUnit
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveFile, WriteFile


def plan_drop_in_write(host: HostFacts, unit: DockerUnit, why: str, content: str) -> WriteFile:
    """Return the step that writes ``content`` to Overweave's systemd drop-in for docker.service.

    The step also removes a drop-in at the path that earlier Overweave versions used, where users' drop-ins
    could override it.
    """
    former = FORMER_DROP_IN if unit.drop_ins == (FORMER_DROP_IN,) else ""
    return WriteFile(
        host.name, why, DROP_IN, content, unit.drop_in, new_folder=not host.drop_in_folder, replaces=former
    )


def plan_drop_in_removal(host: HostFacts, unit: DockerUnit, why: str) -> list[RemoveFile]:
    """Return the steps that remove the engine's drop-in, and also its folder unless the host had that
    before."""
    keep_folder = host.before is None or host.before.drop_in_folder
    paths = unit.drop_ins if unit.drop_in else ()
    return [RemoveFile(host.name, why, path, with_folder=not keep_folder) for path in paths]
