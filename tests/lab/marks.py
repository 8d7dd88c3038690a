"""Which engine the shared hosts of a test have. Without one of these marks it is Docker 20.10 with Consul."""

import pytest

CURRENT = "28"
CURRENT_ID = f"docker{CURRENT}"
"""In the id of each test whose shared hosts have the current engine."""

current = pytest.param(CURRENT, id=CURRENT_ID)
on_current = pytest.mark.parametrize("bed", [current], indirect=True)
"""The mark for tests that do not depend on the backend."""
on_both = pytest.mark.parametrize(
    "bed", [current, pytest.param(None, id="docker20.10", marks=pytest.mark.long)], indirect=True
)
"""The mark for tests that depend on the backend. The old engine runs in the long tier."""


def mark_long(*cases):
    """Put cases of a parametrized test in the long tier. A tuple has a value for each parameter."""
    values = (case if isinstance(case, tuple) else (case,) for case in cases)
    return [pytest.param(*arguments, marks=pytest.mark.long) for arguments in values]
