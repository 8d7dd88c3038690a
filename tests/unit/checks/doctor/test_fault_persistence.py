"""How long a fault must persist before doctor reports it."""

from __future__ import annotations

from itertools import cycle

import pytest
from tests.contract.fakes import FakeClock

from overweave.checks.doctor.persistence import keep_persistent_faults
from overweave.core.findings import error, note
from overweave.fleet.fault import Fault

STALE = Fault(error("endpoints.stale", "a"), moment=10.0)
FDB_FAULT = Fault(error("rows.vtep", "b"))
NOTE = Fault(note("journal", "c"))


@pytest.mark.parametrize(
    ("first", "ends", "told", "seconds"),
    [
        ([NOTE], {}, [NOTE], 0),
        ([FDB_FAULT, NOTE], {}, [FDB_FAULT, NOTE], 2),
        ([FDB_FAULT], {"b": 1.0}, [], 2),
        ([STALE, FDB_FAULT], {}, [STALE, FDB_FAULT], 10),
        ([STALE, FDB_FAULT], {"a": 5.0}, [FDB_FAULT], 7),
        ([STALE], {"a": 9.5}, [], 10),
        ([STALE, FDB_FAULT], {"b": 1.0}, [STALE], 10),
    ],
)
def test_only_faults_persisting_through_every_recheck_are_reported(first, ends, told, seconds):
    clock = FakeClock()

    def again():
        passed = clock.now - clock.started
        return [f for f in first if passed < ends.get(f.finding.seen, 99)]

    assert list(keep_persistent_faults(first, again, clock)) == told
    assert clock.now - clock.started <= seconds
    assert clock.now - clock.started >= seconds - 2


def test_fault_absent_from_first_inspection_is_not_reported():
    looks = iter([[STALE], [STALE, FDB_FAULT], [STALE]])
    assert keep_persistent_faults([FDB_FAULT], lambda: next(looks, [FDB_FAULT]), FakeClock()) == ()


PANIC = Fault(error("engines.running", "it died with a panic", host="c"))
PENDING = Fault(error("swarm.node", "its node is down", host="c"), moment=10.0)


def test_host_that_alternates_between_errors_is_not_healthy():
    passes = cycle([[PENDING], [PANIC]])
    assert keep_persistent_faults([PANIC], lambda: next(passes), FakeClock()) in ((PANIC,), (PENDING,))


def test_host_that_passes_through_errors_while_it_starts_is_healthy():
    passes = iter([[PENDING]] * 12)
    assert keep_persistent_faults([PANIC], lambda: next(passes, []), FakeClock()) == ()


@pytest.mark.parametrize(("afterwards", "told"), [([FDB_FAULT], (FDB_FAULT,)), ([], ())])
def test_fault_that_a_passing_host_error_has_hidden_is_reported_if_it_lasts(afterwards, told):
    passes = iter([[PENDING], [FDB_FAULT]])
    assert keep_persistent_faults([PENDING], lambda: next(passes, afterwards), FakeClock()) == told


@pytest.mark.parametrize(("ends", "is_reported"), [(99, True), (5, False)])
def test_fault_that_shows_while_another_hosts_error_remains_is_reported_if_it_lasts(ends, is_reported):
    clock = FakeClock()

    def again():
        return [PANIC, STALE] if clock.now - clock.started < ends else [PANIC]

    assert keep_persistent_faults([PANIC], again, clock) == ((PANIC, STALE) if is_reported else (PANIC,))
