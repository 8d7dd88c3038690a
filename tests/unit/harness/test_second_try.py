"""A lab's boot gets a second try after a timeout, and after nothing else."""

import pytest
from tests.harness.second_try import boot_with_second_try

from overweave.core.errors import DeadlineExceeded, LabUnavailable


def make_boot(*errors):
    """Return a function that raises each of the errors once, and then succeeds."""
    remaining = list(errors)

    def boot():
        if remaining:
            raise remaining.pop(0)
        return "lab"

    return boot


def test_boot_that_timed_out_is_repeated_with_a_warning():
    with pytest.warns(UserWarning, match="a second time: no ssh"):
        assert boot_with_second_try(make_boot(DeadlineExceeded("no ssh"))) == "lab"


def test_second_timeout_is_raised():
    with pytest.warns(UserWarning, match="no ssh"), pytest.raises(DeadlineExceeded, match="no engine"):
        boot_with_second_try(make_boot(DeadlineExceeded("no ssh"), DeadlineExceeded("no engine")))


def test_other_failure_is_not_retried():
    with pytest.raises(LabUnavailable):
        boot_with_second_try(make_boot(LabUnavailable("the host ended")))
