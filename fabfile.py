"""Gives the stock `fab` command all tasks. `overweave` has the same ones anywhere."""

import overweave.cli.fabfile  # noqa: F401
