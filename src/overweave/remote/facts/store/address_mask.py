"""Reads and writes the bit mask of the assigned addresses in a subnet, which engines share (libnetwork,
bitseq).

The value is JSON with ``id`` and ``sequence``. The sequence is base64 of 8 bytes with the number of bits, 8
bytes with the number of free ones, and runs. A run has 4 bytes with 32 bits, whose highest is the first
address, and 8 bytes that say how often they repeat (measured on 20.10.5). An engine reads the mask before
each change, and changes it only if nobody else has done so since.
"""

from __future__ import annotations

import base64
import json
import struct
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network

from overweave.core.frozen import frozen

WORD_BITS = 32
HEAD, RUN = struct.Struct(">QQ"), struct.Struct(">IQ")
MAX_RUNS = 1 << 16


@frozen
class AddressMask:
    """A run-length encoded bitmap of the assigned addresses in a subnet.

    - ``bits``: the total number of addresses.
    - ``free``: the number of unassigned addresses.
    - ``runs``: the bitmap, as pairs of a 32-bit word and how often it repeats.
    """

    id: str
    bits: int
    free: int
    runs: tuple[tuple[int, int], ...]

    def is_assigned(self, number: int) -> bool:
        """Whether the address at offset ``number`` from the start of the subnet is assigned."""
        block = number // WORD_BITS
        for word, count in self.runs:
            if block < count:
                return bool(word >> (WORD_BITS - 1 - number % WORD_BITS) & 1)
            block -= count
        return False


def parse_mask(value: bytes) -> AddressMask:
    """Decode libnetwork's bitmap of assigned addresses from its value in the cluster store. Raises
    `ValueError` if it is malformed."""
    try:
        raw = json.loads(value)
        data = base64.b64decode(raw["sequence"], validate=True)
        bits, free = HEAD.unpack_from(data)
        runs = tuple(RUN.iter_unpack(data[HEAD.size :]))
        id_ = raw["id"]
    except (struct.error, KeyError, TypeError, RecursionError) as e:
        raise ValueError(f"it is no address mask: {type(e).__name__}") from e
    if not isinstance(id_, str) or free > bits or bits > 1 << 32 or len(runs) > MAX_RUNS:
        raise ValueError("it is no address mask")
    if sum(count for _, count in runs) != -(-bits // WORD_BITS):
        raise ValueError("its runs are not as long as it says")
    return AddressMask(id_, bits, free, runs)


def encode_mask(mask: AddressMask) -> bytes:
    """Encode a bitmap of assigned addresses as the bytes that Docker would write to the cluster store."""
    data = HEAD.pack(mask.bits, mask.free) + b"".join(RUN.pack(*run) for run in mask.runs)
    return json.dumps({"id": mask.id, "sequence": base64.b64encode(data).decode()}).encode()


def mark_assigned(mask: AddressMask, offsets: Iterable[int]) -> AddressMask:
    """Return a copy of the mask with the addresses at these offsets also assigned. Raises `ValueError` for an
    offset outside the subnet."""
    added: dict[int, int] = {}
    for offset in set(offsets):
        if not 0 <= offset < mask.bits:
            raise ValueError("an address is not of this subnet")
        added[offset // WORD_BITS] = added.get(offset // WORD_BITS, 0) | 1 << (
            WORD_BITS - 1 - offset % WORD_BITS
        )
    runs: list[tuple[int, int]] = []
    free, run_start = mask.free, 0

    def append_run(word: int, count: int) -> None:
        """Append ``count`` copies of a 32-bit word to the run-length encoding, merging them into an equal
        last run."""
        if count and runs and runs[-1][0] == word:
            runs[-1] = (word, runs[-1][1] + count)
        elif count:
            runs.append((word, count))

    blocks = sorted(added)
    for word, count in mask.runs:
        position = run_start
        while blocks and blocks[0] < run_start + count:
            block = blocks.pop(0)
            append_run(word, block - position)
            append_run(word | added[block], 1)
            free -= (added[block] & ~word).bit_count()
            position = block + 1
        append_run(word, run_start + count - position)
        run_start += count
    return AddressMask(mask.id, mask.bits, free, tuple(runs))


def compute_address_offset(address: str, subnet: IPv4Network) -> int:
    """Return the offset of an address in its subnet. Raises `ValueError` if it is outside."""
    ip = IPv4Address(address)
    if ip not in subnet:
        raise ValueError(f"{address} is not in {subnet}")
    return int(ip) - int(subnet.network_address)
