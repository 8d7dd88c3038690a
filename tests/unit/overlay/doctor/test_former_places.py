"""Entries that an engine keeps of containers that are gone. The lines are as Docker 20.10.5 logs them."""

from __future__ import annotations

import pytest

from overweave.overlay.doctor.plan import plan_repair
from overweave.remote.gossip.exchange import Left
from overweave.remote.steps import AnnounceLeft, RepairFdb

from .overlay import NETWORK, Overlay, address, forwarding, mac, neighbour, vtep

APP2 = ("2" * 64, vtep(2))


def logged(number, *entries, operation="Add"):
    state = ", ".join(f"{{{endpoint} {at} 16 32 false}}" for endpoint, at in entries)
    return (
        f'time="2026-12-25T23:25:02Z" level=warning msg="peerDb{operation} transient condition - '
        f'Key:{address(number)} {mac(number)} cardinality:{len(entries)} db state:Set{{{state}}}"\n'
    )


def expects(number, host):
    seen = f"its engine still expects {address(number)} (overweave) on {host}, where no container has it"
    return "rows.former", "host1", seen


@pytest.mark.parametrize(("endpoint", "former"), [("dummy", 1), ("dummy", 3), ("e" * 64, 3)])
def test_the_engine_is_told_before_the_wrong_entry_is_replaced(endpoint, former):
    overlay = Overlay()
    overlay.journals[1] = logged(2, (endpoint, vtep(former)), APP2)
    overlay.change(1, forwarding=(forwarding(2, vtep=vtep(former)), forwarding(3)))
    wrong, cause = overlay.told()
    assert (wrong[0], cause) == ("rows.vtep", expects(2, f"host{former}"))
    tell, write = plan_repair(overlay.live(), overlay.faults()).steps
    gone = Left(vtep(former), NETWORK, endpoint, address(2), "255.255.0.0", mac(2))
    assert (tell, type(write)) == (AnnounceLeft("host1", cause[2], vtep(1), (gone,)), RepairFdb)


def test_it_is_found_where_only_the_kernels_entry_was_replaced():
    overlay = Overlay()
    overlay.journals[1] = logged(2, ("dummy", vtep(3)), ("e" * 64, vtep(3)), APP2)
    assert overlay.told() == [expects(2, "host3")]
    assert len(overlay.faults()[0].remedies) == 2


def test_it_is_found_before_the_address_is_used_again():
    overlay = Overlay()
    overlay.journals[1] = logged(7, ("dummy", vtep(1)), operation="Delete")
    overlay.change(
        1,
        neighbours=tuple(map(neighbour, (2, 3, 7))),
        forwarding=(forwarding(2), forwarding(3), forwarding(7, vtep=vtep(1))),
    )
    assert overlay.told() == [expects(7, "host1")]


@pytest.mark.parametrize(
    "journal",
    [
        logged(2, ("dummy", vtep(2)), APP2),
        logged(2, ("dummy", vtep(3)), APP2) + logged(2, APP2, operation="Delete"),
        logged(7, ("dummy", vtep(3)), operation="Delete"),
        logged(2, ("dummy", vtep(3)), ("e" * 64, vtep(2))),
        logged(2, ("dummy", "<nil>"), ("dummy", "999.0.0.1"), APP2),
        logged(2, ("dummy", vtep(3)), APP2).replace(address(2), "10.211.0.999"),
    ],
    ids=["same host", "removed since", "emptied since", "of an earlier network", "no VTEP", "no address"],
)
def test_what_is_right_or_over_is_left_alone(journal):
    overlay = Overlay()
    overlay.journals[1] = journal
    assert overlay.told() == []
