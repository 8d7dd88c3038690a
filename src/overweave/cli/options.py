"""Options that many tasks share. Each has its help here, and those that belong together are a group."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from overweave.overlay.proof.choice import NAMES, PATIENCE

NOT_PROVEN = 1
"""Exit code if the work was done and the proof is red."""


class OptionGroup(Mapping[str, Any]):
    """Several options with their values. If a parameter has a group as its default, the task gets all options
    of the group. The task passes them on with ``**``."""

    def __init__(self, **values: Any) -> None:
        self._values = values

    def __getitem__(self, option: str) -> Any:
        return self._values[option]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def replace(self, **values: Any) -> OptionGroup:
        return OptionGroup(**{**self, **values})

    def without(self, option: str) -> OptionGroup:
        return OptionGroup(**{name: value for name, value in self.items() if name != option})


HOSTS = OptionGroup(inventory=None, accept_new_host_keys=False)
"""For `open_session`: the hosts, and how ssh connects to them."""
LOCKED_HOSTS = OptionGroup(**HOSTS, wait_lock=0.0)
"""The same for tasks that lock the hosts."""
WANTED_NETWORK = OptionGroup(network=None, subnet=None, mtu=0, backend="", encrypt=False)
"""For `open_session`: settings that replace those of the inventory."""
PROOF = {
    "json": "write the result as JSON to this file; - for stdout",
    "junit": "write the proof as JUnit's XML to this file, for CI; - for stdout",
    "prometheus": "write the proof as metrics to this file, for node_exporter's textfile collector; "
    "- for stdout",
    "html": "write the proof as a page to this file, for a browser; - for stdout",
}
PROOF_FILES = OptionGroup(**dict.fromkeys(PROOF))
"""For `output_files.wanted`."""

INVENTORY = {
    "inventory": (
        "inventory file, or - for standard input; default: $OVERWEAVE_INVENTORY, else that of a running lab, "
        "else inventory/overweave.yml"
    )
}
FLEET = INVENTORY | {"yes": "don't ask"}
WANTED = {
    "network": "name of the overlay network (default: overweave)",
    "subnet": "its IPv4 subnet, as in 10.211.0.0/16",
    "mtu": "MTU of the underlay in bytes; containers get 50 less",
    "replace-network": "replace a network of this name that has other attributes",
    "encrypt": "connect the hosts by an encrypted tunnel, with the whole overlay inside (WireGuard)",
    "backend": "consul, etcd, swarm, or auto for what all hosts support (default: auto)",
}
GONE = {"address": "the address that its engine advertised, if the other hosts don't know its name"}
BATCH = {"batch": "how many engines restart at once, as in 1 or 25%, with a health gate after each batch"}
HELP = {
    **FLEET,
    **WANTED,
    **BATCH,
    **PROOF,
    "accept-new-host-keys": "write unknown ssh host keys to known_hosts instead of refusing them",
    "wait-lock": "seconds to wait for another run on these hosts (default: don't wait)",
    "dry-run": "print the plan and end",
    "from-step": "start at this step; a runbook that stops names the step to continue with",
    "check": f"only checks whose name matches this regular expression: {', '.join(NAMES)}",
    "exclude": "skip checks whose name matches this regular expression",
    "timeout": f"seconds that one check waits for an answer (default: {PATIENCE:g})",
    "repeat": "how many times to test; every time must be green (default: 1)",
    "new-containers": "test between new containers, not those that Overweave keeps on the network",
}
"""The help of options with these names, for tasks that have no other."""
