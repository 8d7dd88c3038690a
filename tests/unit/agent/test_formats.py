"""What agents and monitors tell each other across versions, policies and keys."""

import hmac

from overweave.agent.fleet_keys import KeyFiles
from overweave.agent.monitor_peers import answer
from overweave.agent.monitor_state import State
from overweave.agent.policy import terms_of
from overweave.agent.policy_digests import TermDigests
from overweave.agent.records import Endpoint, Listing, Result, encode, parse

OLD_KEY, NEW_KEY = b"o" * 64, b"n" * 64


def test_a_monitor_of_format_1_gets_only_its_fields_and_its_listing_is_read():
    known = Endpoint("e1", "web1", "api", address="10.0.0.2")
    listing = Listing((known._replace(aliases=("api",), udp_ports=(53,)),))
    request = b"00ff 9 " + hmac.digest(OLD_KEY, b"ask\x0000ff 9", "sha256").hex().encode() + b"\n"
    sent = parse(answer(OLD_KEY, "web1", lambda _: listing, request).partition(b"\n")[2])
    assert len(sent[0][0]) == 13
    assert Listing.decode(sent) == Listing((known,))


def test_the_state_of_a_monitor_of_format_1_is_read():
    state = State("web1", failures=(Result("peers.reach", "failed", port=80),))
    assert State.decode(parse(encode([*state[:8], [state.failures[0][:12]]]))) == state


def test_digests_show_a_peer_only_the_labels_that_its_policy_names():
    concealed = TermDigests([OLD_KEY], ()).conceal(tuple(terms_of("db", {"role": "old", "token": "secret"})))
    assert "secret" not in concealed
    wanted = ("label:role=old", "label:role=new")
    assert TermDigests([NEW_KEY, OLD_KEY], wanted).reveal([concealed, "every"]) == ("every", "label:role=old")
    assert TermDigests([NEW_KEY], wanted).reveal([concealed]) == ()


def test_the_old_key_counts_until_the_end_of_a_rotation(tmp_path):
    own, spare = tmp_path / "key", tmp_path / "key.spare"
    own.write_bytes(OLD_KEY)
    files = KeyFiles(str(own))
    spare.write_bytes(OLD_KEY + b"\n" + NEW_KEY)
    assert (files.read()[0], set(files.read())) == (OLD_KEY, {OLD_KEY, NEW_KEY})
    own.write_bytes(NEW_KEY)
    assert (files.read()[0], set(files.read())) == (NEW_KEY, {OLD_KEY, NEW_KEY})
    spare.unlink()
    own.write_bytes(b"")
    assert files.read() == (NEW_KEY,)
