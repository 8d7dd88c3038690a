"""The agent's msgpack against the library's."""

import msgpack
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.gossip.msgpack import Unpacker, pack

KEYS = st.binary(max_size=40)
SCALARS = st.booleans() | st.integers(0, 2**64 - 1) | st.binary(max_size=300)
VALUES = SCALARS | st.none() | st.integers(-(2**63), 0) | st.lists(SCALARS, max_size=20).map(tuple)


@given(st.dictionaries(KEYS, VALUES | st.dictionaries(KEYS, SCALARS), max_size=20), st.booleans())
def test_unpacker_reads_msgpack_library_output(value, binary):
    assert Unpacker(msgpack.packb(value, use_bin_type=binary)).map() == value


@given(st.dictionaries(KEYS, SCALARS, max_size=15))
def test_msgpack_library_reads_agent_output(value):
    assert msgpack.unpackb(pack(value), raw=True) == value
