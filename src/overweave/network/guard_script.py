"""The guard's script, which the guard against strangers and that of the tunnel both install."""

from __future__ import annotations

from overweave.core.render import read_bundled_script
from overweave.remote.facts.net.overlay_namespaces import FIND_OVERLAYS_SCRIPT


def render_guard_script() -> str:
    return FIND_OVERLAYS_SCRIPT + read_bundled_script("network/guard/guard.sh")
