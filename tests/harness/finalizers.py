"""Finalizers that run at the end of the stack must not fail a test.

Many tests give a parser something that is nested too deeply. Python may collect the garbage of earlier tests
just then. Their finalizers have no stack left, and neither has pytest, which fails a test if it can't
describe such an error.
"""

import sys

import pytest

MIN_FREE_FRAMES = 100
"""The number of stack frames that are enough for pytest to describe an error."""


def has_free_stack(calls=MIN_FREE_FRAMES):
    try:
        return calls == 0 or has_free_stack(calls - 1)
    except RecursionError:
        return False


@pytest.fixture(autouse=True, scope="session")
def _ignore_finalizers_without_stack():
    pytest_hook = sys.unraisablehook

    def hook(unraisable):
        if has_free_stack():
            pytest_hook(unraisable)

    sys.unraisablehook = hook
    yield
    sys.unraisablehook = pytest_hook
