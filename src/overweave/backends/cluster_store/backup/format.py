"""The file format of backups: a plain tar with ``backup.json``, which describes the backup, and either
``snapshot.tgz``, a Consul snapshot, or ``keys.json``, the keys of an etcd. Pure.

``backup.json`` lists the networks, so that conflicts are found before a restore. Files are untrusted when
they are read.
"""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from ipaddress import IPv4Network
from typing import Any

from overweave.backends.cluster_store.facts import etcd_keys, snapshot
from overweave.backends.cluster_store.facts.etcd_keys import KeyDump
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.backends.cluster_store.facts.snapshot import SNAPSHOT_READ_ERRORS
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.model import Store
from overweave.core.printable import to_safe_line
from overweave.remote.audit import format_timestamp
from overweave.remote.facts.base.parsing import require_list, require_text, require_texts, require_uint
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.records import Records

from . import snapshot as snapshot_contents

VERSION = 1
KIND = "overweave-store-backup"
METADATA_FILE, SNAPSHOT_FILE, KEYS_FILE = "backup.json", "snapshot.tgz", "keys.json"
MAX_BACKUP_BYTES = max(snapshot.MAX_SNAPSHOT_BYTES, etcd_keys.MAX_DUMP_BYTES) + (4 << 20)
MAX_METADATA_BYTES = 2 << 20
GZIP_MAGIC = b"\x1f\x8b"
"""Every Consul snapshot starts with these bytes, and no tar does."""


@frozen
class BackedUpNetwork:
    """A network that a backup of the cluster store contains.

    - ``vnis``: the VXLAN ID of each subnet, in the order of ``subnets``.
    - ``endpoints``: the number of the network's endpoints at the time of the backup.
    """

    id: str
    name: str
    subnets: tuple[str, ...]
    vnis: tuple[int, ...]
    endpoints: int


@frozen
class BackupMetadata:
    """The description of a backup of the cluster store (Consul or etcd).

    - ``made``: when the backup was made.
    - ``made_by``: the version of Overweave that made it.
    - ``consul``: Consul's version; "" if unknown.
    - ``index``: Consul's Raft index or, for etcd, the index of its keys.
    - ``hosts``: the names of the fleet's hosts.
    - ``engines``: the Docker engines that were registered in the store, as ``address:port``.
    - ``etcd``: etcd's version; "" for a backup of Consul.
    """

    made: datetime
    made_by: str
    consul: str
    index: int
    hosts: tuple[str, ...]
    engines: tuple[str, ...]
    networks: tuple[BackedUpNetwork, ...]
    etcd: str = ""

    @property
    def kind(self) -> str:
        """The display name of the store that was backed up: "etcd" or "Consul"."""
        return "etcd" if self.etcd else Store().title

    @property
    def program(self) -> str:
        """The store's name and version, as text for people."""
        return f"{self.kind} {self.etcd or self.consul or 'of an unknown version'}"

    @property
    def summary(self) -> str:
        """The phrase "of DATE with NETWORKS", which follows the word "backup" in messages."""
        networks = ", ".join(network.name for network in self.networks) or "no network"
        return f"of {format_timestamp(self.made, ' ')} with {networks}"

    def network(self, id_: str) -> BackedUpNetwork | None:
        """Return the backup's network with this id, or None."""
        return next((network for network in self.networks if network.id == id_), None)


@frozen
class Backup:
    """A backup of the cluster store (Consul or etcd).

    - ``about``: the backup's metadata.
    - ``snapshot``: a Consul snapshot or, for etcd, the output of `etcd_keys.encode_key_dump`.
    """

    about: BackupMetadata
    snapshot: bytes

    @property
    def keys(self) -> KeyDump:
        """The keys and values in a backup of etcd. Raises `UsageError` for a backup of Consul."""
        return etcd_keys.decode_key_dump(self.snapshot)


def summarize_stored_networks(records: Records) -> tuple[BackedUpNetwork, ...]:
    """Return the name, subnets, VNIs and endpoint count of each network in the store, for a backup's
    metadata."""
    counts = Counter(endpoint.network for endpoint in records.endpoints)
    return tuple(
        BackedUpNetwork(
            network.id,
            network.name,
            tuple(str(s.subnet) for s in network.subnets),
            tuple(s.vni for s in network.subnets),
            counts[network.id],
        )
        for network in sorted(records.networks.values(), key=lambda n: (n.name, n.id))
    )


def build_snapshot_metadata(
    records: Records, snapshot_data: bytes, *, made: datetime, made_by: str, consul: str, hosts: Sequence[str]
) -> BackupMetadata:
    """Build the metadata of a Consul snapshot. Raises `UsageError` if the snapshot is incomplete."""
    index = snapshot.verify_snapshot(io.BytesIO(snapshot_data)).index
    return _build_metadata(records, index, made=made, made_by=made_by, consul=consul, hosts=tuple(hosts))


def build_etcd_backup(
    keys: KeyDump, *, made: datetime, made_by: str, etcd: str, hosts: Sequence[str]
) -> Backup:
    """Build a backup from the keys of an etcd. ``etcd`` is its version."""
    records = parse_records(keys.tree)
    description = _build_metadata(
        records, keys.index, made=made, made_by=made_by, consul="", etcd=etcd, hosts=tuple(hosts)
    )
    return Backup(description, etcd_keys.encode_key_dump(keys))


def _build_metadata(records: Records, index: int, **fields: Any) -> BackupMetadata:
    """Build a backup's metadata from the engines and networks in the store, its revision ``index``, and the
    other ``fields``."""
    return BackupMetadata(
        index=index,
        # The folder of the nodes is itself a key, without a colon.
        engines=tuple(sorted(node for node in records.nodes if ":" in node)),
        networks=summarize_stored_networks(records),
        **fields,
    )


def build_backup_from_snapshot(snapshot_data: bytes, consul: str = "") -> Backup:
    """Wrap a bare Consul snapshot, such as a host's scheduled backup, in a `Backup` with metadata read
    from the snapshot.

    ``consul`` is the Consul version that made it, or "" if unknown. Raises `UsageError` if the snapshot is
    incomplete.
    """
    checked = snapshot.verify_snapshot(io.BytesIO(snapshot_data))
    contents = snapshot_contents.read_snapshot(snapshot_data, store_records.ROOT_PREFIX)
    description = build_snapshot_metadata(
        parse_records(contents.keys),
        snapshot_data,
        made=datetime.fromtimestamp((checked.made or 0) / 1000, UTC),
        made_by="",
        consul=consul,
        hosts=contents.nodes,
    )
    return Backup(description, snapshot_data)


def pack_backup(backup: Backup) -> bytes:
    """Serialize a backup as a tar archive."""
    description = backup.about
    fields = {
        "version": VERSION,
        "kind": KIND,
        **asdict(description),
        "made": format_timestamp(description.made),
        "sha256": hashlib.sha256(backup.snapshot).hexdigest(),
    }
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, data in (
            (METADATA_FILE, (json.dumps(fields, indent=2) + "\n").encode()),
            (KEYS_FILE if description.etcd else SNAPSHOT_FILE, backup.snapshot),
        ):
            info = tarfile.TarInfo(name)
            info.size, info.mode, info.mtime = len(data), 0o600, int(description.made.timestamp())
            tar.addfile(info, io.BytesIO(data))
    return packed.getvalue()


def unpack_backup(data: bytes) -> Backup:
    """Read the output of `pack_backup`, or a bare Consul snapshot.

    Raises `UsageError` if it is not a backup, is damaged, or comes from a later Overweave.
    """
    if data.startswith(GZIP_MAGIC):
        return build_backup_from_snapshot(data)
    try:
        parts = _read_tar_members(data)
        fields = json.loads(parts[METADATA_FILE])
        if fields["kind"] != KIND:
            raise ValueError("it is of another kind")
        if fields["version"] != VERSION:
            raise UsageError(
                "a later version of Overweave made it: "
                f"the file has format {require_uint(fields['version'])}",
                hint="use that version of Overweave, or a newer one",
            )
        description, digest = _parse_metadata(fields), require_text(fields["sha256"])
        name = KEYS_FILE if description.etcd else SNAPSHOT_FILE
        if name not in parts:
            raise ValueError(f"there is no {name}")
    except SNAPSHOT_READ_ERRORS as e:
        raise UsageError(
            f"it is not a backup from Overweave: {type(e).__name__}: {to_safe_line(e, 200)}"
        ) from e
    content = parts[name]
    if hashlib.sha256(content).hexdigest() != digest:
        content_name = "keys" if description.etcd else "snapshot"
        raise UsageError(f"the backup is damaged: the checksum of its {content_name} is wrong")
    index = (
        etcd_keys.decode_key_dump(content).index
        if description.etcd
        else snapshot.verify_snapshot(io.BytesIO(content)).index
    )
    return Backup(replace(description, index=index), content)


def _read_tar_members(data: bytes) -> dict[str, bytes]:
    parts: dict[str, bytes] = {}
    limits = {
        METADATA_FILE: MAX_METADATA_BYTES,
        SNAPSHOT_FILE: snapshot.MAX_SNAPSHOT_BYTES,
        KEYS_FILE: etcd_keys.MAX_DUMP_BYTES,
    }
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as tar:
        for member in tar:
            if member.name not in limits or member.name in parts:
                raise ValueError(f"unexpected file {member.name!r:.80}")
            if not member.isreg() or member.issparse() or member.size > limits[member.name]:
                raise ValueError(f"{member.name} is too large, or not a plain file")
            content = tar.extractfile(member)
            assert content is not None
            parts[member.name] = content.read()
    if METADATA_FILE not in parts:
        raise ValueError(f"there is no {METADATA_FILE}")
    return parts


def _parse_metadata(fields: Any) -> BackupMetadata:
    moment = datetime.fromisoformat(require_text(fields["made"]))
    if moment.tzinfo is None:
        raise ValueError("its date has no time zone")
    return BackupMetadata(
        made=moment.astimezone(UTC),
        made_by=require_text(fields["made_by"]),
        consul=require_text(fields["consul"]),
        index=require_uint(fields["index"]),
        hosts=require_texts(fields["hosts"]),
        engines=require_texts(fields["engines"]),
        networks=tuple(_parse_network(network) for network in require_list(fields["networks"])),
        # Earlier versions of Overweave made only backups of Consul.
        etcd=require_text(fields.get("etcd", "")),
    )


def _parse_network(fields: Any) -> BackedUpNetwork:
    return BackedUpNetwork(
        id=require_text(fields["id"]),
        name=require_text(fields["name"]),
        subnets=tuple(str(IPv4Network(subnet)) for subnet in require_texts(fields["subnets"])),
        vnis=tuple(require_uint(vni) for vni in require_list(fields["vnis"])),
        endpoints=require_uint(fields["endpoints"]),
    )
