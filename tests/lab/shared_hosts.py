"""The three hosts that the lab tests and the contracts share."""

from __future__ import annotations

from contextlib import ExitStack

from tests.lab.bed import open_bed
from tests.lab.slot import LAB, NET, create_fresh_lab


class SharedHosts:
    """Keeps three hosts from one test file to the next, as long as these want the same engine."""

    def __init__(self, folders):
        self.folders, self.stack, self.beds = folders, ExitStack(), {}

    def provide(self, engine):
        if engine not in self.beds:
            self.remove()
            lab = create_fresh_lab(LAB, hosts=3, subnet=f"{NET}.0/24", engines=[engine] if engine else ())
            bed = self.stack.enter_context(open_bed(lab, self.folders.mktemp("bed")))
            if not engine:
                # What happens on a host is the same with one server, and three take longer.
                bed.write_inventory(servers=1)
            bed.loaded = True
            bed.make_clean()
            self.beds[engine] = bed
        return self.beds[engine]

    def remove(self):
        self.beds.clear()
        self.stack.close()
