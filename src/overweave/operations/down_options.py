"""The options of `down`, which it checks before it connects."""

from __future__ import annotations

import os
from typing import NamedTuple

from overweave.core.errors import UsageError


class Removal(NamedTuple):
    """The options of `down` that remove more than the containers."""

    volumes: bool
    networks: bool
    files: bool
    data_to: str

    def validate(self) -> None:
        """Raise `UsageError` for options that don't go together."""
        if self.files and self.volumes:
            raise UsageError(
                "--files keeps the data, and --volumes deletes it",
                hint="take one of them; or run --volumes first, and then --files for what it leaves",
            )
        if self.data_to and not self.files:
            raise UsageError("--data-to works only with --files", hint="add --files")
        if self.data_to and not os.path.isabs(self.data_to):
            raise UsageError(
                f"--data-to {self.data_to} is no absolute path",
                hint="name the host's folder that is to have the Compose file, such as /opt/shop",
            )

    @property
    def extras(self) -> list[str]:
        """What goes besides the containers. Each is the name of its option."""
        chosen = {"volumes": self.volumes, "networks": self.networks, "files": self.files}
        return [name for name, is_chosen in chosen.items() if is_chosen]
