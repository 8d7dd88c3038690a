"""Tests the LZW decoder against an encoder, and with truncated or oversized data."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.agent.gossip.lzw_encoder import CLEAR, END, compress, iter_codes, pack_codes

from overweave.agent.gossip import lzw
from overweave.agent.gossip.lzw import decompress

REPETITIVE_BYTES = st.text("ab", max_size=600).map(str.encode)


@given(st.binary(max_size=600) | REPETITIVE_BYTES, st.booleans())
def test_compressed_data_round_trips(data, clear_first):
    assert decompress(compress(data, clear_first=clear_first)) == data


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("alphabet", [2, 16, 256])
def test_data_round_trips_across_code_table_reset(seed, alphabet):
    source = random.Random(seed)
    data = bytes(source.randrange(alphabet) for _ in range(60_000))
    written = [code for code, _ in iter_codes(data)]
    assert written.count(CLEAR) >= 1
    assert decompress(compress(data)) == data


@pytest.mark.parametrize("length", [*range(250, 262), *range(760, 772), *range(3830, 3850)])
def test_data_round_trips_at_code_width_boundaries(length):
    """Bytes of which no two neighbours repeat make one code each, so the length picks the code."""
    source = random.Random(1)
    data, seen = bytearray(b"\0"), set()
    while len(data) < length:
        value = source.randrange(256)
        if (data[-1], value) not in seen:
            seen.add((data[-1], value))
            data.append(value)
    assert len(list(iter_codes(bytes(data)))) >= length
    assert decompress(compress(bytes(data))) == bytes(data)


def test_self_referencing_code_is_decoded():
    assert decompress(pack_codes([(97, 9), (258, 9), (259, 9), (END, 9)])) == b"a" + b"aa" + b"aaa"


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "breaks off"),
        (b"\0", "breaks off"),
        (compress(b"hello")[:-2], "breaks off"),
        (pack_codes([(258, 9), (END, 9)]), "is not LZW"),
        (pack_codes([(97, 9), (300, 9), (END, 9)]), "is not LZW"),
        (pack_codes([(97, 9), (CLEAR, 9), (258, 9), (END, 9)]), "is not LZW"),
    ],
)
def test_truncated_or_invalid_stream_is_refused(data, message):
    with pytest.raises(ValueError, match=message) as caught:
        decompress(data)
    assert str(caught.value) == message


def test_decompression_bomb_is_refused():
    # Every code repeats the one before and a byte more: 7 MB from each full table.
    table = [(97, 9)] + [(257 + n, max(9, (257 + n).bit_length())) for n in range(1, 3837)]
    bomb = pack_codes([*table, (CLEAR, 12)] * (lzw.MAX_UNPACKED_BYTES // 7_000_000 + 1))
    assert len(bomb) < 20_000
    with pytest.raises(ValueError, match=r"^has no end$"):
        decompress(bomb)


@given(st.binary(max_size=300))
def test_arbitrary_bytes_decompress_or_raise_value_error(data):
    try:
        assert isinstance(decompress(data), bytes)
    except ValueError:
        return
