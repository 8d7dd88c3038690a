"""Finalizers that run at the end of the stack must not fail a test.

Many tests give a parser something that is nested too deeply. Python may collect the garbage of earlier tests
just then. Their finalizers have no stack left, and neither has pytest, which fails a test if it can't
describe such an error.
"""

import sys

import pytest

ROOM = 100
"""Calls within calls that are enough for pytest to describe an error."""


def has_room(calls=ROOM):
    try:
        return calls == 0 or has_room(calls - 1)
    except RecursionError:
        return False


@pytest.fixture(autouse=True, scope="session")
def _ignore_finalizers_without_stack():
    of_pytest = sys.unraisablehook

    def hook(unraisable):
        if has_room():
            of_pytest(unraisable)

    sys.unraisablehook = hook
    yield
    sys.unraisablehook = of_pytest
