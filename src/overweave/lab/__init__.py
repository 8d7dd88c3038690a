"""Real hosts on one machine: systemd, sshd and Docker in network namespaces, joined by a bridge.

`Lab` boots and removes them, `faults` breaks them in ways that can be undone. Needs root.

Every name that a lab uses on the machine follows from its spec, which is written first. So a lab can be taken
down even if the command that made it was killed.
"""

from .host import LabHost
from .lab import Lab

__all__ = ["Lab", "LabHost"]
