"""What decides, besides its version and its backend, whether firewalld deletes Docker's rules at a reload."""

from __future__ import annotations

import re

from overweave.core.command import CommandResult, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question

# By the bus, because its own client is a Python program, which is slow to start.
_SCRIPT = """\
name=org.fedoraproject.FirewallD1 path=/org/fedoraproject/FirewallD1
for kind in Rules Chains Passthroughs; do
  busctl --auto-start=no --timeout=5 call $name $path $name.direct getAll$kind || exit 0
done 2> /dev/null | cut -d ' ' -f 2 | grep -q '^[1-9]' && echo direct
rpm -q firewalld 2> /dev/null
true
"""
BACKPORTS = {"8": (0, 9, 11, 9), "9": (1, 2, 5, 1)}
"""By release of RHEL, the first package that spares the rules of others, as 2.0 does."""


@frozen
class FirewalldReloadFacts:
    """The facts that decide whether a reload of firewalld deletes Docker's rules.

    - ``direct``: whether firewalld runs with direct rules, chains or passthroughs.
    - ``backported``: whether its package has the backported change that spares other programs' rules; see
      `BACKPORTS`.
    """

    direct: bool = False
    backported: bool = False


@define_question(query_file(_SCRIPT, "/etc/firewalld"))
def question(result: CommandResult) -> FirewalldReloadFacts:
    """Read whether firewalld has direct rules, and whether its RHEL package has the backported fix that keeps
    Docker's rules at a reload."""
    package = re.search(
        r"^firewalld-(\d{1,9})\.(\d{1,9})\.(\d{1,9})-(\d{1,9})\S*\.el([89])", result.stdout, re.M
    )
    backported = package is not None and tuple(map(int, package.groups()[:4])) >= BACKPORTS[package[5]]
    return FirewalldReloadFacts("direct" in result.stdout.split(), backported)
