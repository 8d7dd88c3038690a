"""A frozen class is an ordinary frozen dataclass, however it is first used."""

from __future__ import annotations

import copy
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import FrozenInstanceError, asdict, dataclass, field, fields, replace

import pytest

from overweave.core.frozen import frozen


def make_frozen_class():
    @frozen
    class Port:
        number: int
        names: list[str] = field(default_factory=list, compare=False)

    return Port


def test_lazily_built_frozen_dataclass_is_hashable_and_immutable_from_first_use():
    cls = make_frozen_class()
    port = cls(22, names=["ssh"])
    assert {port, cls(22), copy.deepcopy(port)} == {port}
    assert asdict(replace(port, number=2222)) == {"number": 2222, "names": ["ssh"]}
    with pytest.raises(FrozenInstanceError):
        port.number = 23


def test_dataclass_fields_exist_before_first_instance():
    assert [one.name for one in fields(make_frozen_class())] == ["number", "names"]


@pytest.mark.parametrize("decorator", [frozen, dataclass(frozen=True)])
def test_subclass_inherits_fields_of_uninstantiated_base(decorator):
    @decorator
    class Published(make_frozen_class()):
        public: bool = False

    assert asdict(Published(80, public=True)) == {"number": 80, "names": [], "public": True}


def test_first_instantiation_is_thread_safe():
    cls, barrier = make_frozen_class(), threading.Barrier(8)

    def create(number):
        barrier.wait()
        return cls(number).number

    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(create, range(8))) == list(range(8))
