"""Whether a host has a Python that runs the agent, and what Overweave has done about that."""

from __future__ import annotations

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.remote.agent import FIND_PYTHON

from .before import FOLDER
from .question import asks

PACKAGES = f"{FOLDER}/python-packages"
"""The packages that came with Python. They are listed apart from the tunnel's, which can go earlier."""
FAILED = f"{FOLDER}/python-failed"
"""Says why Python could not be installed. While it exists, no deployment tries again."""

_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || echo missing
# RHEL 8 has the latter even without python3.
if command -v python3 > /dev/null || [ -e /usr/libexec/platform-python ]; then echo default; fi
[ ! -e "$1" ] || echo installed
[ ! -e "$2" ] || echo failed
"""


@frozen
class Python:
    """``default``: the distribution's own Python 3 is there, so it is too old if one is ``missing``.
    ``installed``: Overweave has installed one. ``failed``: it has tried in vain."""

    missing: bool = False
    default: bool = False
    installed: bool = False
    failed: bool = False


@asks(query_script(_SCRIPT, PACKAGES, FAILED))
def question(result: Result) -> Python:
    words = result.stdout.split()
    return Python("missing" in words, "default" in words, "installed" in words, "failed" in words)
