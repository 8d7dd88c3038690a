"""The command line: Fabric tasks, the executor that runs them over a fleet, the `overweave` program."""

import gc

# A command starts by importing hundreds of modules, which all stay. At its usual pace, the collector of
# garbage walks through them again and again.
gc.set_threshold(50_000, 10, 10)
