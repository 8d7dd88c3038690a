"""The interface to the keys and values of a cluster store."""

from __future__ import annotations

from typing import Protocol


class KeyValue(Protocol):
    """The key-value operations that Consul and etcd both offer as Docker's cluster store."""

    def leader(self) -> str:
        """Return the address of the elected leader, or "" if there is none or no server answers."""

    def keys(self, prefix: str) -> list[str]:
        """List the names of all keys under a prefix."""

    def tree(self, prefix: str) -> dict[str, bytes]:
        """Read all keys under a prefix with their values, in one round trip."""

    def get(self, key: str) -> bytes | None: ...

    def put(self, key: str, value: bytes) -> None: ...

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        """Write ``new`` if the value is still ``old``, and return whether it was. None stands for a missing
        key: as ``old`` the key is created, as ``new`` it is deleted."""
