"""What carries an overlay. Only a backend's own folder knows how."""

from __future__ import annotations

from abc import ABC, abstractmethod
from importlib import import_module

from overweave.core.model import Fleet

from .backend_checks import Checks


class Backend(ABC):
    @property
    @abstractmethod
    def checks(self) -> Checks: ...


def backend_of(fleet: Fleet) -> Backend:
    # By name: the backends build on this package, so it can't import them.
    backend: Backend = import_module("overweave.backends.registry").named(fleet.backend)
    return backend
