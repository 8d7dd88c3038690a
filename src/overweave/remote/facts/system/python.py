"""Whether a host has a Python that runs the agent, and what Overweave has done about that."""

from __future__ import annotations

from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.remote.agent import FIND_PYTHON
from overweave.remote.facts.base.question import define_question

from .before import FOLDER

PYTHON_PACKAGES_FILE = f"{FOLDER}/python-packages"
"""The file that lists the packages installed with Python. They are listed apart from the tunnel's, which can
be removed earlier."""
INSTALL_FAILURE_FILE = f"{FOLDER}/python-failed"
"""Says why Python could not be installed. While it exists, no deployment tries again."""

_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || echo missing
# RHEL 8 has the latter even without python3.
if command -v python3 > /dev/null || [ -e /usr/libexec/platform-python ]; then echo default; fi
[ ! -e "$1" ] || echo installed
[ ! -e "$2" ] || echo failed
"""


@frozen
class PythonFacts:
    """The state of the Python that Overweave's agent needs on a host.

    - ``missing``: whether the host lacks a usable Python.
    - ``default``: whether the distribution's own Python 3 is installed. If ``missing`` is also set, that
      Python is too old.
    - ``installed``: whether Overweave has installed Python.
    - ``failed``: whether Overweave has tried to install Python and failed.
    """

    missing: bool = False
    default: bool = False
    installed: bool = False
    failed: bool = False


@define_question(query_script(_SCRIPT, PYTHON_PACKAGES_FILE, INSTALL_FAILURE_FILE))
def question(result: CommandResult) -> PythonFacts:
    """Read whether a host has a usable Python, and whether Overweave has tried to install it."""
    words = result.stdout.split()
    return PythonFacts("missing" in words, "default" in words, "installed" in words, "failed" in words)
