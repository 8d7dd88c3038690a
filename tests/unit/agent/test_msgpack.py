"""The agent's msgpack against the library's."""

import msgpack
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.msgpack import Unpacker, pack

KEYS = st.binary(max_size=40)
SCALARS = st.booleans() | st.integers(0, 2**64 - 1) | st.binary(max_size=300)
VALUES = SCALARS | st.none() | st.integers(-(2**63), 0) | st.lists(SCALARS, max_size=20).map(tuple)


@given(st.dictionaries(KEYS, VALUES | st.dictionaries(KEYS, SCALARS), max_size=20), st.booleans())
def test_it_reads_what_the_library_writes(value, binary):
    assert Unpacker(msgpack.packb(value, use_bin_type=binary)).map() == value


@given(st.dictionaries(KEYS, SCALARS, max_size=15))
def test_the_library_reads_what_it_writes(value):
    assert msgpack.unpackb(pack(value), raw=True) == value
