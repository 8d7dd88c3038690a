"""A backup file describes its contents, and is accepted only if it is intact and made by Overweave."""

from __future__ import annotations

import io
import json
import tarfile
from datetime import UTC, datetime

import pytest
from tests.contract.fakes import make_consul_snapshot
from tests.unit.backends.cluster_store.backup.test_snapshot import CAPTURED_SNAPSHOT
from tests.unit.checks.doctor.overlay import NETWORK, make_store_tree

from overweave.backends.cluster_store.backup import file as backup_file
from overweave.backends.cluster_store.backup.format import (
    MAX_BACKUP_BYTES,
    Backup,
    build_etcd_backup,
    build_snapshot_metadata,
    pack_backup,
    unpack_backup,
)
from overweave.backends.cluster_store.facts.etcd_keys import KeyDump, StoredKey
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.core.errors import UsageError

CREATED_AT = datetime(2026, 11, 22, 2, 25, 48, 776000, tzinfo=UTC)
SNAPSHOT = make_consul_snapshot(b"state" * 1000)
METADATA = build_snapshot_metadata(
    parse_records(make_store_tree()),
    SNAPSHOT,
    made=CREATED_AT,
    made_by="0.1.0",
    consul="1.8.7",
    hosts=("host1", "host2"),
)
BACKUP = Backup(METADATA, SNAPSHOT)
PACKED_BACKUP = pack_backup(BACKUP)
KEYS = KeyDump(
    93, {key.strip("/"): StoredKey(its.decode(), 7, 9, None) for key, its in make_store_tree().items() if its}
)
ETCD_BACKUP = build_etcd_backup(
    KEYS, made=CREATED_AT, made_by="0.1.0", etcd="3.4.23", hosts=("host1", "host2")
)
HINT = "name a file from `overweave store-backup`"


def repack_backup(archive=PACKED_BACKUP, **files):
    """Return the backup's archive with these members replaced. None removes a member."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        parts = {m.name: tar.extractfile(m).read() for m in tar}
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, data in (
            parts | {name.replace("_", "."): content for name, content in files.items()}
        ).items():
            if data is not None:
                info = tarfile.TarInfo(name)
                info.size = len(data)
                tar.addfile(info, io.BytesIO(data))
    return buffer.getvalue()


def make_metadata_json(**changes):
    with tarfile.open(fileobj=io.BytesIO(PACKED_BACKUP)) as tar:
        metadata = json.load(tar.extractfile("backup.json"))
    return json.dumps(metadata | changes).encode()


def capture_unpack_error(data):
    with pytest.raises(UsageError) as caught:
        unpack_backup(data)
    return str(caught.value)


def test_backup_round_trips_with_metadata():
    assert unpack_backup(PACKED_BACKUP) == BACKUP
    assert (METADATA.index, METADATA.engines[0], len(METADATA.engines)) == (7, "10.0.0.11:2376", 3)
    (network,) = METADATA.networks
    assert (network.id, network.name, network.vnis, network.endpoints) == (NETWORK, "overweave", (256,), 3)
    assert METADATA.summary == "of 2026-11-22 02:25:48.776Z with overweave"


def test_metadata_is_derived_from_bare_consul_snapshot():
    metadata = unpack_backup(CAPTURED_SNAPSHOT.read_bytes()).about
    assert (metadata.index, metadata.consul, metadata.hosts) == (121, "", ("host1", "host2", "host3"))
    assert metadata.engines == tuple(f"10.96.0.1{n}:2376" for n in (1, 2, 3))
    assert metadata.summary == "of 2026-11-22 05:25:53.150Z with overweave"
    (network,) = metadata.networks
    assert (network.subnets, network.vnis, network.endpoints) == (("10.211.0.0/16",), (256,), 3)


def test_snapshot_can_be_extracted_with_plain_tar(tmp_path):
    (tmp_path / "b.tar").write_bytes(PACKED_BACKUP)
    with tarfile.open(tmp_path / "b.tar") as tar:
        assert tar.getnames() == ["backup.json", "snapshot.tgz"]
        assert tar.extractfile("snapshot.tgz").read() == SNAPSHOT


def test_etcd_backup_round_trips_with_keys_and_network_metadata():
    assert unpack_backup(pack_backup(ETCD_BACKUP)) == ETCD_BACKUP
    metadata = ETCD_BACKUP.about
    assert (metadata.kind, metadata.program, metadata.index, metadata.consul) == (
        "etcd",
        "etcd 3.4.23",
        93,
        "",
    )
    assert (metadata.networks, metadata.engines, metadata.summary) == (
        METADATA.networks,
        METADATA.engines,
        METADATA.summary,
    )
    assert (METADATA.kind, METADATA.program) == ("Consul", "Consul 1.8.7")
    assert ETCD_BACKUP.keys == KEYS
    with tarfile.open(fileobj=io.BytesIO(pack_backup(ETCD_BACKUP))) as tar:
        assert tar.getnames() == ["backup.json", "keys.json"]


def test_damaged_etcd_backup_is_refused():
    archive = pack_backup(ETCD_BACKUP)
    assert capture_unpack_error(repack_backup(archive, keys_json=b"{}")) == (
        "the backup is damaged: the checksum of its keys is wrong"
    )
    assert capture_unpack_error(repack_backup(archive, keys_json=None)) == (
        "it is not a backup from Overweave: ValueError: there is no keys.json"
    )
    assert capture_unpack_error(repack_backup(archive, backup_json=make_metadata_json())) == (
        "it is not a backup from Overweave: ValueError: there is no snapshot.tgz"
    )


def test_snapshot_with_wrong_checksum_is_refused():
    other = make_consul_snapshot(b"other")
    assert capture_unpack_error(repack_backup(snapshot_tgz=other)) == (
        "the backup is damaged: the checksum of its snapshot is wrong"
    )


def test_newer_backup_format_is_refused():
    assert capture_unpack_error(repack_backup(backup_json=make_metadata_json(version=2))) == (
        "a later version of Overweave made it: the file has format 2\n"
        "  -> use that version of Overweave, or a newer one"
    )


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"no tar" * 1000,
        PACKED_BACKUP[:512],
        PACKED_BACKUP[: PACKED_BACKUP.index(SNAPSHOT[:20]) + 30],
        repack_backup(backup_json=None),
        repack_backup(snapshot_tgz=None),
        repack_backup(more=b""),
        repack_backup(backup_json=b"[" * 100_000),
        repack_backup(backup_json=b"[]"),
        repack_backup(backup_json=make_metadata_json(kind="another")),
        repack_backup(backup_json=make_metadata_json(made="2026-11-22T02:25:48")),
        repack_backup(backup_json=make_metadata_json(networks=[{"id": 1}])),
        repack_backup(backup_json=make_metadata_json(networks=7)),
        repack_backup(backup_json=make_metadata_json(index=-1)),
        repack_backup(backup_json=make_metadata_json(sha256=None)),
    ],
    ids=range(15),
)
def test_malformed_backup_is_refused(data):
    assert capture_unpack_error(data).startswith("it is not a backup from Overweave: ")


def test_overwrite_needs_force_and_is_limited_to_backup_files(tmp_path):
    path = tmp_path / "b.tar"
    backup_file.check_backup_writable(path)
    backup_file.write_backup(path, BACKUP)
    assert path.stat().st_mode & 0o777 == 0o600
    assert backup_file.read_backup(path) == BACKUP
    with pytest.raises(UsageError) as caught:
        backup_file.check_backup_writable(path)
    assert str(caught.value) == (
        f"{path} already exists\n  -> name another file, or add --force to replace that backup"
    )
    backup_file.check_backup_writable(path, replace=True)
    path.write_text("somebody's")
    with pytest.raises(UsageError) as caught:
        backup_file.check_backup_writable(path, replace=True)
    assert str(caught.value) == (f"{path} exists, and is not a backup of the store\n  -> name another file")
    assert path.read_text() == "somebody's"


def test_unwritable_backup_path_is_refused_in_advance(tmp_path):
    path = tmp_path / "away/b.tar"
    with pytest.raises(UsageError) as caught:
        backup_file.check_backup_writable(path)
    assert str(caught.value) == f"{path}: No such file or directory\n  -> name a file that can be written"


def test_unreadable_backup_file_is_refused_with_reason(tmp_path):
    long = tmp_path / "long.tar"
    with long.open("wb") as file:
        file.truncate(MAX_BACKUP_BYTES + 1)
    for path, why in (
        (tmp_path / "none.tar", "No such file or directory"),
        (tmp_path, "it is not a file"),
        (long, "it is too large for a backup"),
    ):
        with pytest.raises(UsageError) as caught:
            backup_file.read_backup(path)
        assert str(caught.value) == f"{path}: {why}\n  -> {HINT}"
    (tmp_path / "b.tar").write_bytes(b"none")
    with pytest.raises(UsageError, match=f"not a backup from Overweave: .*\n  -> {HINT}"):
        backup_file.read_backup(tmp_path / "b.tar")


def test_automatic_backup_goes_to_private_xdg_state_folder(tmp_path):
    given = {"XDG_STATE_HOME": str(tmp_path)}
    path = backup_file.make_automatic_backup_path(CREATED_AT, given)
    assert path == tmp_path / "overweave/backups/20261122T022548.776Z-before-restore.tar"
    assert path.parent.stat().st_mode & 0o777 == 0o700
    other = backup_file.make_automatic_backup_path(CREATED_AT, given, before="upgrade")
    assert other.name == "20261122T022548.776Z-before-upgrade.tar"
    (tmp_path / "file").touch()
    with pytest.raises(UsageError) as caught:
        backup_file.make_automatic_backup_path(CREATED_AT, {"XDG_STATE_HOME": str(tmp_path / "file")})
    assert str(caught.value) == (
        "this machine can't keep a backup of the store: Not a directory\n"
        "  -> set XDG_STATE_HOME to a writable folder"
    )
