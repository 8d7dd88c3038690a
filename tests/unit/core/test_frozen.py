"""A frozen class is an ordinary frozen dataclass, however it is first used."""

from __future__ import annotations

import copy
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import FrozenInstanceError, asdict, dataclass, field, fields, replace

import pytest

from overweave.core.frozen import frozen


def new_class():
    @frozen
    class Port:
        number: int
        names: list[str] = field(default_factory=list, compare=False)

    return Port


def test_the_first_instance_is_a_frozen_value():
    cls = new_class()
    port = cls(22, names=["ssh"])
    assert {port, cls(22), copy.deepcopy(port)} == {port}
    assert asdict(replace(port, number=2222)) == {"number": 2222, "names": ["ssh"]}
    with pytest.raises(FrozenInstanceError):
        port.number = 23


def test_the_fields_are_there_without_an_instance():
    assert [one.name for one in fields(new_class())] == ["number", "names"]


@pytest.mark.parametrize("decorator", [frozen, dataclass(frozen=True)])
def test_a_subclass_has_the_fields_of_an_unused_base(decorator):
    @decorator
    class Published(new_class()):
        public: bool = False

    assert asdict(Published(80, public=True)) == {"number": 80, "names": [], "public": True}


def test_many_threads_create_the_first_instance():
    cls, together = new_class(), threading.Barrier(8)

    def create(number):
        together.wait()
        return cls(number).number

    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(create, range(8))) == list(range(8))
