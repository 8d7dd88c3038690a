"""The command line: Fabric tasks, the executor that runs them over a fleet, the `overweave` program."""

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
gc.set_threshold(50_000, 10, 10)
# And once more when Python ends, only to free memory that the system is about to take back.
atexit.register(gc.freeze)
