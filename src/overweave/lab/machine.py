"""What all labs share on this machine: the kernel's limits, and the mount at /run/netns that `ip netns`
makes.

The first lab changes them, and the last one restores them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from .locking import locked
from .shell import run
from .spec import SPEC_FILE

# With the defaults, 25 hosts overflow the neighbour table (random pairs fail) and use up the inotify
# instances (services fail silently). The order matters: a threshold may not exceed the one above it.
MIN_KERNEL_LIMITS: Mapping[str, int] = {
    "fs/inotify/max_user_instances": 8192,
    "fs/inotify/max_user_watches": 524288,
    "net/ipv4/neigh/default/gc_thresh3": 65536,
    "net/ipv4/neigh/default/gc_thresh2": 49152,
    "net/ipv4/neigh/default/gc_thresh1": 8192,
    "net/ipv6/neigh/default/gc_thresh3": 65536,
    "net/ipv6/neigh/default/gc_thresh2": 49152,
    "net/ipv6/neigh/default/gc_thresh1": 8192,
}


class _MachineRecord(TypedDict):
    """The state that all labs share: their folders, the old and new value of each raised limit, and whether
    /run/netns existed before the first lab."""

    labs: list[str]
    limits: dict[str, dict[str, int]]
    netns: bool


@frozen
class Machine:
    """The machine-wide kernel limits and the /run/netns mount, which the first lab changes and the last lab
    restores.

    - ``limits``: the folder of the kernel's sysctl files.
    - ``netns``: the mount point for named network namespaces.
    - ``shared``: the folder that records all labs, whatever their state folder, and the machine's original
      values. It is gone after a reboot, like the changed limits.
    """

    limits: Path = Path("/proc/sys")
    netns: Path = Path("/run/netns")
    shared: Path = Path("/run/overweave-lab")

    def register_lab(self, lab: Path) -> None:
        """Add the lab in the folder ``lab`` to this machine's list of labs, and increase the sysctl limits
        that are too low for it, saving the old values first."""
        with locked(self.shared / "lock"):
            record = self._read_record()
            record["labs"] = sorted({*_list_existing_labs(record), str(lab)})
            for name, wanted in MIN_KERNEL_LIMITS.items():
                path = self.limits / name
                if path.exists() and int(path.read_text()) < wanted:
                    record["limits"][name] = {"was": int(path.read_text()), "set": wanted}
            write_atomically(self.shared / "record.json", json.dumps(record, indent=2) + "\n")
            for name, values in record["limits"].items():
                if int((self.limits / name).read_text()) < values["set"]:
                    (self.limits / name).write_text(str(values["set"]))

    def leave(self, lab: Path) -> None:
        """Unregister a lab. If it was the last, restore the machine's settings, except those that somebody
        else has changed since."""
        with locked(self.shared / "lock"):
            record = self._read_record()
            record["labs"] = [other for other in _list_existing_labs(record) if other != str(lab)]
            if record["labs"]:
                write_atomically(self.shared / "record.json", json.dumps(record, indent=2) + "\n")
                return
            for name, values in reversed(record["limits"].items()):
                path = self.limits / name
                if path.exists() and int(path.read_text()) == values["set"]:
                    path.write_text(str(values["was"]))
            if not record["netns"] and self.netns.is_dir() and not any(self.netns.iterdir()):
                run("umount", str(self.netns))
                self.netns.rmdir()
            (self.shared / "record.json").unlink(missing_ok=True)
        with suppress(OSError):
            self.shared.rmdir()

    def _read_record(self) -> _MachineRecord:
        """Read the list of labs and this machine's original settings, or start an empty list if none is
        saved."""
        try:
            record: _MachineRecord = json.loads((self.shared / "record.json").read_text())
        except FileNotFoundError:
            return {"labs": [], "limits": {}, "netns": self.netns.exists()}
        return record


def _list_existing_labs(record: _MachineRecord) -> list[str]:
    """Return the folders of the registered labs that still exist on disk."""
    return [lab for lab in record["labs"] if Path(lab, SPEC_FILE).exists()]
