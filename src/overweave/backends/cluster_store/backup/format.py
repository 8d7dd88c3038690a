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

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.model import Store
from overweave.core.printable import one_line
from overweave.remote.audit import stamp
from overweave.remote.facts.parsing import objects, text, texts, whole
from overweave.remote.facts.store import etcd_keys, snapshot
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.etcd_keys import Keys
from overweave.remote.facts.store.records import Records
from overweave.remote.facts.store.snapshot import UNREADABLE

from . import snapshot as snapshot_contents

VERSION = 1
KIND = "overweave-store-backup"
ABOUT, SNAPSHOT, KEYS = "backup.json", "snapshot.tgz", "keys.json"
LONGEST = max(snapshot.LONGEST, etcd_keys.LONGEST) + (4 << 20)
"""The most bytes of a backup."""
LONGEST_ABOUT = 2 << 20
GZIP = b"\x1f\x8b"
"""Every Consul snapshot starts with these bytes, and no tar does."""


@frozen
class Network:
    """``vnis`` and ``subnets`` have the same order; ``endpoints`` is their number at the time of the
    backup."""

    id: str
    name: str
    subnets: tuple[str, ...]
    vnis: tuple[int, ...]
    endpoints: int


@frozen
class About:
    """The description of a backup. ``hosts``: the names of the fleet's hosts; ``engines``: the registered
    ones, as ``address:port``; ``index``: raft's, or for etcd that of its keys; ``made_by``: the version of
    Overweave. ``etcd`` is etcd's version, "" for a Consul; ``consul`` is Consul's version, "" if unknown."""

    made: datetime
    made_by: str
    consul: str
    index: int
    hosts: tuple[str, ...]
    engines: tuple[str, ...]
    networks: tuple[Network, ...]
    etcd: str = ""

    @property
    def kind(self) -> str:
        """The kind of store, as people write it."""
        return "etcd" if self.etcd else Store().title

    @property
    def program(self) -> str:
        return f"{self.kind} {self.etcd or self.consul or 'of an unknown version'}"

    @property
    def summary(self) -> str:
        """The date and the networks, in a few words."""
        networks = ", ".join(network.name for network in self.networks) or "no network"
        return f"of {stamp(self.made, ' ')} with {networks}"

    def network(self, id_: str) -> Network | None:
        return next((network for network in self.networks if network.id == id_), None)


@frozen
class Backup:
    """``snapshot`` is a Consul snapshot, or the output of `etcd_keys.pack`."""

    about: About
    snapshot: bytes

    @property
    def keys(self) -> Keys:
        """The keys of an etcd. Raises `UsageError` for a backup of Consul."""
        return etcd_keys.unpack(self.snapshot)


def networks_of(records: Records) -> tuple[Network, ...]:
    counts = Counter(endpoint.network for endpoint in records.endpoints)
    return tuple(
        Network(
            network.id,
            network.name,
            tuple(str(s.subnet) for s in network.subnets),
            tuple(s.vni for s in network.subnets),
            counts[network.id],
        )
        for network in sorted(records.networks.values(), key=lambda n: (n.name, n.id))
    )


def about(
    records: Records, saved: bytes, *, made: datetime, made_by: str, consul: str, hosts: Sequence[str]
) -> About:
    """Describes the snapshot ``saved``. Raises `UsageError` if it is incomplete."""
    index = snapshot.check(io.BytesIO(saved)).index
    return _make_about(records, index, made=made, made_by=made_by, consul=consul, hosts=tuple(hosts))


def of_keys(keys: Keys, *, made: datetime, made_by: str, etcd: str, hosts: Sequence[str]) -> Backup:
    """A backup of an etcd's keys. ``etcd`` is its version."""
    records = store_records.parse_records(keys.tree)
    description = _make_about(
        records, keys.index, made=made, made_by=made_by, consul="", etcd=etcd, hosts=tuple(hosts)
    )
    return Backup(description, etcd_keys.pack(keys))


def _make_about(records: Records, index: int, **fields: Any) -> About:
    return About(
        index=index,
        # The folder of the nodes is itself a key, without a colon.
        engines=tuple(sorted(node for node in records.nodes if ":" in node)),
        networks=networks_of(records),
        **fields,
    )


def of_snapshot(saved: bytes, consul: str = "") -> Backup:
    """A backup from a bare Consul snapshot, such as the hosts keep. Its description is read out of the
    snapshot. ``consul`` is the version that made it, "" if unknown.

    Raises `UsageError` if the snapshot is incomplete.
    """
    checked = snapshot.check(io.BytesIO(saved))
    contents = snapshot_contents.read_snapshot(saved, store_records.ROOT)
    description = about(
        store_records.parse_records(contents.keys),
        saved,
        made=datetime.fromtimestamp((checked.made or 0) / 1000, UTC),
        made_by="",
        consul=consul,
        hosts=contents.nodes,
    )
    return Backup(description, saved)


def pack(backup: Backup) -> bytes:
    description = backup.about
    fields = {
        "version": VERSION,
        "kind": KIND,
        **asdict(description),
        "made": stamp(description.made),
        "sha256": hashlib.sha256(backup.snapshot).hexdigest(),
    }
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, data in (
            (ABOUT, (json.dumps(fields, indent=2) + "\n").encode()),
            (KEYS if description.etcd else SNAPSHOT, backup.snapshot),
        ):
            info = tarfile.TarInfo(name)
            info.size, info.mode, info.mtime = len(data), 0o600, int(description.made.timestamp())
            tar.addfile(info, io.BytesIO(data))
    return packed.getvalue()


def unpack(data: bytes) -> Backup:
    """Read the output of `pack`, or a bare Consul snapshot.

    Raises `UsageError` if it is not a backup, is damaged, or comes from a later Overweave."""
    if data.startswith(GZIP):
        return of_snapshot(data)
    try:
        parts = _parts(data)
        fields = json.loads(parts[ABOUT])
        if fields["kind"] != KIND:
            raise ValueError("it is of another kind")
        if fields["version"] != VERSION:
            raise UsageError(
                f"a later version of Overweave made it: the file has format {whole(fields['version'])}",
                hint="use that version of Overweave, or a newer one",
            )
        description, digest = _parse_about(fields), text(fields["sha256"])
        name = KEYS if description.etcd else SNAPSHOT
        if name not in parts:
            raise ValueError(f"there is no {name}")
    except UNREADABLE as e:
        raise UsageError(f"it is not a backup from Overweave: {type(e).__name__}: {one_line(e, 200)}") from e
    saved = parts[name]
    if hashlib.sha256(saved).hexdigest() != digest:
        what = "keys" if description.etcd else "snapshot"
        raise UsageError(f"the backup is damaged: the checksum of its {what} is wrong")
    index = etcd_keys.unpack(saved).index if description.etcd else snapshot.check(io.BytesIO(saved)).index
    return Backup(replace(description, index=index), saved)


def _parts(data: bytes) -> dict[str, bytes]:
    parts: dict[str, bytes] = {}
    limits = {ABOUT: LONGEST_ABOUT, SNAPSHOT: snapshot.LONGEST, KEYS: etcd_keys.LONGEST}
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as tar:
        for member in tar:
            if member.name not in limits or member.name in parts:
                raise ValueError(f"unexpected file {member.name!r:.80}")
            if not member.isreg() or member.issparse() or member.size > limits[member.name]:
                raise ValueError(f"{member.name} is too large, or not a plain file")
            content = tar.extractfile(member)
            assert content is not None
            parts[member.name] = content.read()
    if ABOUT not in parts:
        raise ValueError(f"there is no {ABOUT}")
    return parts


def _parse_about(fields: Any) -> About:
    moment = datetime.fromisoformat(text(fields["made"]))
    if moment.tzinfo is None:
        raise ValueError("its date has no time zone")
    return About(
        made=moment.astimezone(UTC),
        made_by=text(fields["made_by"]),
        consul=text(fields["consul"]),
        index=whole(fields["index"]),
        hosts=texts(fields["hosts"]),
        engines=texts(fields["engines"]),
        networks=tuple(_parse_network(network) for network in objects(fields["networks"])),
        # Earlier versions of Overweave made only backups of Consul.
        etcd=text(fields.get("etcd", "")),
    )


def _parse_network(fields: Any) -> Network:
    return Network(
        id=text(fields["id"]),
        name=text(fields["name"]),
        subnets=tuple(str(IPv4Network(subnet)) for subnet in texts(fields["subnets"])),
        vnis=tuple(whole(vni) for vni in objects(fields["vnis"])),
        endpoints=whole(fields["endpoints"]),
    )
