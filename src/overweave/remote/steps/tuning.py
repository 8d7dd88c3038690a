"""The step that changes settings of a host's interface."""

from __future__ import annotations

from dataclasses import dataclass

from .files import InstallUnit


@dataclass(frozen=True)
class TuneLink(InstallUnit):
    """Install a unit that runs ``command``, and start it. When it stops, it restores the former settings, so
    whatever removes a unit also takes this step back."""

    command: str = ""

    def __str__(self) -> str:
        return f"run `{self.command}`, now and at each boot ({self.unit})"
