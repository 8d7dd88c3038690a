"""The command line, for `overweave` and for `fab`.

commands/ has the tasks, shell/ finds the one for a command line, execution/ runs it, and report/ prints its
outcome. playbooks/ has the bundled runbooks, and runbook.py what users' own import.
"""

import atexit
import gc
import sys


def cache_bytecode() -> None:
    """Turn Python's bytecode cache back on. Invoke turns it off, so every run would compile hundreds of
    modules again."""
    sys.dont_write_bytecode = bool(sys.flags.dont_write_bytecode)


# `fab` has done so before it loads the fabfile.
cache_bytecode()

# A command starts by importing hundreds of modules, which all stay. At its usual pace, the collector of
# garbage walks through them again and again.
gc.set_threshold(200_000, 10, 10)
# And once more when Python ends, only to free memory that the system is about to take back.
atexit.register(gc.freeze)
