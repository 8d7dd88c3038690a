"""Messages between agents and monitors stay compatible across versions, policies and keys."""

import hmac

from overweave.agent.model.policy import build_container_terms
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.agent.model.records import Endpoint, Result, RunningVersion
from overweave.agent.monitor.peers import answer_listing_request
from overweave.agent.monitor.state import MonitorState
from overweave.agent.routed.policy_digests import TermDigests
from overweave.agent.runtime.fleet_keys import KeyFiles

OLD_KEY, NEW_KEY = b"o" * 64, b"n" * 64


def test_older_monitor_is_sent_container_list_without_fields_added_later():
    known = Endpoint("e1", "web1", "api", address="10.0.0.2")
    listing = Listing((known._replace(aliases=("api",), udp_ports=(53,)),))
    request = b"00ff 9 " + hmac.digest(OLD_KEY, b"ask\x0000ff 9", "sha256").hex().encode() + b"\n"
    sent = load_json_text(
        answer_listing_request(OLD_KEY, "web1", lambda _: listing, request).partition(b"\n")[2]
    )
    assert len(sent[0][0]) == 13
    assert Listing.decode(sent) == Listing((known,))


def test_each_monitor_is_sent_only_the_parts_of_its_format():
    listing = Listing(serving=("shop/web",), versions=(RunningVersion("shop", "web", "3", images=("i",)),))
    for prefix, parts in ((b"2-", 2), (b"2-3-", 3), (b"2-3-4-", 4)):
        nonce = prefix + b"00ff 9"
        request = nonce + b" " + hmac.digest(OLD_KEY, b"ask\0" + nonce, "sha256").hex().encode() + b"\n"
        answer = answer_listing_request(OLD_KEY, "web1", lambda _: listing, request)
        sent = load_json_text(answer.partition(b"\n")[2])
        assert (len(sent), Listing.decode(sent)) == (parts, Listing(*listing[:parts]))


def test_state_written_by_older_monitor_version_is_decoded():
    state = MonitorState("web1", failures=(Result("peers.reach", "failed", port=80),))
    assert (
        MonitorState.decode(load_json_text(encode_json_word([*state[:8], [state.failures[0][:12]]]))) == state
    )


def test_peer_recovers_hashed_container_labels_only_if_its_policy_names_them():
    concealed = TermDigests([OLD_KEY], ()).conceal(
        tuple(build_container_terms("db", {"role": "old", "token": "secret"}))
    )
    assert "secret" not in concealed
    wanted = ("label:role=old", "label:role=new")
    assert TermDigests([NEW_KEY, OLD_KEY], wanted).reveal([concealed, "every"]) == ("every", "label:role=old")
    assert TermDigests([NEW_KEY], wanted).reveal([concealed]) == ()


def test_old_key_is_accepted_until_rotation_ends(tmp_path):
    primary, spare = tmp_path / "key", tmp_path / "key.spare"
    primary.write_bytes(OLD_KEY)
    files = KeyFiles(str(primary))
    spare.write_bytes(OLD_KEY + b"\n" + NEW_KEY)
    assert (files.read()[0], set(files.read())) == (OLD_KEY, {OLD_KEY, NEW_KEY})
    primary.write_bytes(NEW_KEY)
    assert (files.read()[0], set(files.read())) == (NEW_KEY, {OLD_KEY, NEW_KEY})
    spare.unlink()
    primary.write_bytes(b"")
    assert files.read() == (NEW_KEY,)
