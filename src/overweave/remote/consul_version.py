"""Which upgrades of Consul are allowed. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable

from overweave.core.errors import Refused
from overweave.core.store_versions import Version, numbers

MOST = 2
"""Minor versions that one upgrade may go ahead, according to Consul's instructions."""
MAJOR_STEP = ((1, 21), (2, 0))
"""The only upgrade to another major version that Consul describes: from this version or later to that one."""
SAID = re.compile(r"Consul v(\S{1,60})")


def said(output: str) -> str:
    """The version in the output of ``consul version``, "" if there is none."""
    match = SAID.search(output[:4096])
    return match[1] if match and numbers(match[1]) else ""


def forbidden(running: Iterable[str], new: str) -> Refused | None:
    """Why an upgrade from the running versions to a new one is not allowed; None if it is."""
    wanted = numbers(new)
    if wanted is None:
        return Refused(
            "the image does not say which version of Consul it has",
            hint="name an image whose `consul version` prints one",
        )
    for version in running:
        current = numbers(version)
        if current is None:
            continue
        if wanted < current:
            return Refused(
                f"Consul {new} is older than {version}, which is running",
                hint="an older Consul can't read the data of a newer one; to go back, `fab store-restore` a "
                "backup that the older version made",
            )
        if far := _too_far(current, wanted):
            return Refused(
                f"Consul {new} is too far ahead of {version} for one upgrade",
                hint=f"{far}: see Consul's upgrade instructions, and upgrade again from there",
            )
    return None


def _too_far(old: Version, new: Version) -> str:
    """Which version to upgrade to first; "" if the upgrade is allowed."""
    furthest = f"upgrade to {old[0]}.{old[1] + MOST} first"
    if old[0] == new[0]:
        return furthest if new[1] - old[1] > MOST else ""
    leaving, arriving = MAJOR_STEP
    if old[:2] >= leaving and old[0] == leaving[0]:
        return "" if new[:2] == arriving else f"upgrade to {arriving[0]}.{arriving[1]} first"
    return furthest
