"""The steps for the drop-in that gives an engine its cluster flags. Pure."""

from __future__ import annotations

from overweave.remote.facts.docker_unit import DROP_IN, FORMER_DROP_IN, Unit
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveFile, WriteFile


def write(host: HostFacts, unit: Unit, why: str, content: str) -> WriteFile:
    """One that an earlier version wrote goes, as users' drop-ins may override it."""
    former = FORMER_DROP_IN if unit.drop_ins == (FORMER_DROP_IN,) else ""
    return WriteFile(
        host.name, why, DROP_IN, content, unit.drop_in, new_folder=not host.drop_in_folder, replaces=former
    )


def remove(host: HostFacts, unit: Unit, why: str) -> list[RemoveFile]:
    """The folder goes too, unless the host had it before."""
    keep_folder = host.before is None or host.before.drop_in_folder
    paths = unit.drop_ins if unit.drop_in else ()
    return [RemoveFile(host.name, why, path, with_folder=not keep_folder) for path in paths]
