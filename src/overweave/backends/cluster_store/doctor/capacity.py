"""What fills up: the addresses of a subnet, and the values of the store."""

from __future__ import annotations

from overweave.core.findings import error, warning
from overweave.overlay.doctor.endpoints import FULL
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.remote.facts.live import Live

VALUE_LIMIT = 512 * 1024
"""The size of the largest value that Consul takes (``Value exceeds 524288 byte limit``)."""


def addresses(live: Live, places: Places) -> list[Fault]:
    faults = []
    for pool in live.records.pools if live.records else ():
        if pool.used > FULL * pool.mask.bits:
            make = error if pool.used >= pool.mask.bits else warning
            seen = f"{pool.used} of {pool.mask.bits} addresses of {pool.subnet} are in use"
            matters = "a container that finds none does not start (moby#43052)"
            fix = "remove containers that nobody needs, or recreate the network with a larger subnet"
            faults.append(Fault(make("addresses.use", seen, matters=matters, fix=fix)))
    return faults


def values(live: Live, places: Places) -> list[Fault]:
    faults = []
    for key, size in live.records.sizes.items() if live.records else ():
        if size > VALUE_LIMIT // 2:
            seen = f"the value of {key} has {size} bytes, of {VALUE_LIMIT} that the store takes"
            matters = "beyond that, no container can join or leave (classicswarm#1941)"
            faults.append(Fault(warning("store.values", seen, matters=matters, fix="remove unused networks")))
    return faults


def unreadable(live: Live, places: Places) -> list[Fault]:
    keys = live.records.unreadable if live.records else ()
    return [
        Fault(warning("store.values", f"the store's value of {key} can't be read, and was not checked"))
        for key in keys[:10]
    ]
