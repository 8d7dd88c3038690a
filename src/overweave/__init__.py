"""Multi-host container networks for plain Docker hosts, proven pair by pair."""

from .core import former_paths

__version__ = "0.7.0"

former_paths.install()
