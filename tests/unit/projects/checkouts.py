"""The checkouts that different machines make of one commit."""

import os
from typing import NamedTuple


class Machine(NamedTuple):
    name: str
    owner: int
    group: int
    umask: int
    litter: tuple[str, ...] = ()


MAC = Machine("mac", 501, 20, 0o022, (".DS_Store", "._page"))
LAPTOP = Machine(
    "laptop",
    1000,
    1000,
    0o002,
    (".page.swp", "page~", "#page#", "__pycache__/a.pyc", "gone/__pycache__/a.pyc"),
)
RUNNERS = Machine("runner", 1001, 127, 0o022), Machine("container", 0, 0, 0o000)


def check_out(top, machine, files, littered=()):
    """Write files as git would on a machine, and return their folder. The ``littered`` folders get the
    machine's litter. Only root can give the files the machine's owner."""
    folder = top / machine.name / f"{machine.name}-clone"
    litter = {f"{path}/{name}": machine.name for path in littered for name in machine.litter}
    for name, text in (files | litter).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    for path in (folder, *folder.rglob("*")):
        path.chmod((0o777 if path.is_dir() or path.suffix == ".sh" else 0o666) & ~machine.umask)
        if not os.geteuid():
            os.chown(path, machine.owner, machine.group)
    return folder
