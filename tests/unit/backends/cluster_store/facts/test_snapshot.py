"""Tests that only complete Consul snapshots are accepted."""

from __future__ import annotations

import gzip
import io
import tarfile

import pytest
from tests.contract.fakes import make_consul_snapshot

from overweave.backends.cluster_store.facts.snapshot import MAX_UNPACKED_BYTES, verify_snapshot
from overweave.core.errors import UsageError


def capture_refusal(data):
    with pytest.raises(UsageError) as caught:
        verify_snapshot(io.BytesIO(data))
    return str(caught.value)


def test_valid_snapshot_yields_raft_index_and_term():
    found = verify_snapshot(io.BytesIO(make_consul_snapshot(b"x" * 1_000_000)))
    assert (found.index, found.term) == (7, 2)


@pytest.mark.parametrize("name", ["state.bin", "meta.json"])
def test_checksum_mismatch_error_names_damaged_file(name):
    sums = dict.fromkeys(("meta.json", "state.bin"), "0" * 64)
    with tarfile.open(fileobj=io.BytesIO(make_consul_snapshot())) as tar:
        sums_text = tar.extractfile("SHA256SUMS").read().decode()
    good = {line.split()[1]: line.split()[0] for line in sums_text.splitlines()}
    lines = {**good, name: sums[name]}
    text = "".join(f"{digest}  {file}\n" for file, digest in lines.items()).encode()
    assert capture_refusal(make_consul_snapshot(sums=text)) == (
        f"the Consul snapshot is damaged: the checksum of {name} does not fit"
    )


def test_snapshot_without_checksums_is_refused():
    assert capture_refusal(make_consul_snapshot(sums=b"")) == (
        "the Consul snapshot is damaged: the checksum of meta.json does not fit"
    )


def test_truncated_snapshot_is_refused():
    archive = make_consul_snapshot(bytes(range(256)) * 64)
    for length in range(0, len(archive) - 1, 37):
        capture_refusal(archive[:length])


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b"", "it is no Consul snapshot: "),
        (b"no gzip", "it is no Consul snapshot: "),
        (gzip.compress(b"no tar" * 1000), "it is no Consul snapshot: "),
        (
            make_consul_snapshot(more=(("evil", b""),)),
            "it is no Consul snapshot: ValueError: unexpected file 'evil'",
        ),
        (
            make_consul_snapshot(more=(("state.bin", b""),)),
            "it is no Consul snapshot: ValueError: unexpected file 'state.bin'",
        ),
        (make_consul_snapshot(meta=b"[]"), "it is no Consul snapshot: "),
        (
            make_consul_snapshot(meta=b'{"Index": -1, "Term": 1}'),
            "it is no Consul snapshot: ValueError: -1 is no whole",
        ),
        (
            make_consul_snapshot(sums=b"0" * 2_000_000),
            "it is no Consul snapshot: ValueError: SHA256SUMS is too long",
        ),
    ],
    ids=range(8),
)
def test_non_snapshot_data_is_refused(data, said):
    assert capture_refusal(data).startswith(said)


def pack_tar_headers(*members):
    buffer = io.BytesIO()
    with gzip.GzipFile(fileobj=buffer, mode="wb", compresslevel=1) as zipped:
        for info in members:
            zipped.write(info.tobuf(format=tarfile.GNU_FORMAT))
    return buffer.getvalue()


@pytest.mark.parametrize("kind", [tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.DIRTYPE, tarfile.CHRTYPE])
def test_snapshot_with_link_directory_or_device_member_is_refused(kind):
    info = tarfile.TarInfo("meta.json")
    info.type, info.linkname = kind, "/etc/passwd"
    assert (
        capture_refusal(pack_tar_headers(info))
        == "it is no Consul snapshot: ValueError: meta.json is no plain file"
    )


@pytest.mark.parametrize("kind", [tarfile.GNUTYPE_LONGNAME, tarfile.XHDTYPE, tarfile.REGTYPE])
def test_tar_header_claiming_excessive_size_is_refused(kind):
    info = tarfile.TarInfo("meta.json")
    info.type, info.size = kind, MAX_UNPACKED_BYTES * 4
    assert capture_refusal(pack_tar_headers(info)).startswith("it is no Consul snapshot: ")
