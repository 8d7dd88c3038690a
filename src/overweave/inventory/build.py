"""Makes a `Fleet` from the values of an inventory."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from overweave.core import model
from overweave.core.compose import ComposeSource, DeclinedHolds, ListedDetours, ListedMembers
from overweave.core.errors import InventoryError
from overweave.core.model import (
    CONSUL,
    DEFAULT_STORE_IMAGES,
    DEFAULT_STORE_PORTS,
    ETCD,
    MTU_OPTION,
    ROUTED,
    SERVICE,
    SWARM,
)
from overweave.core.store_versions import check_store_version, get_version_from_tag

from .bgp import build_bgp, read_password
from .check import build_check_settings, build_visits
from .hosts import GivenHost, GivenSsh
from .hosts_option import split_ssh_target
from .monitor import build_monitor
from .networks import build_wanted_networks, refuse_unknown_hosts
from .policy import build_policy
from .schema import GivenArchive, GivenInventory, GivenProject, GivenTunnel, NoHolds
from .store import GivenStore
from .values import refuse_unsupported_encryption


def build_fleet(wanted: GivenInventory, folder: Path) -> model.Fleet:
    """Turn a parsed inventory into the hosts and their wanted settings. Relative paths start at ``folder``.
    Raises `InventoryError` if settings contradict each other."""
    hosts = [
        _build_host(name, given_host or GivenHost(), wanted.ssh, folder)
        for name, given_host in wanted.hosts.items()
    ]
    for group, names in wanted.groups.items():
        refuse_unknown_hosts(f"groups.{group}", names, wanted.hosts)
    for number, project in enumerate(wanted.compose):
        for service, names in project.place.items():
            refuse_unknown_hosts(f"compose.{number}.place.{service}", names, wanted.hosts)
    _refuse_other_backend_keys(hosts, wanted)
    _check_role_count("store.servers", wanted.store.servers, hosts, "store", "run the store")
    _refuse_misplaced_store_keys(hosts, wanted.store)
    archives = {}
    for image, spec in wanted.images.archives.items():
        archive = GivenArchive(path=spec) if isinstance(spec, str) else spec
        archives[image] = model.ImageArchive(
            _resolve_path(folder, archive.path, f"images.archives.{image}"),
            tuple(archive.entrypoint),
            tuple(archive.command),
        )
    images = model.Images(archives=archives)
    # Earlier versions ran this image by default, so an inventory may have only its archive.
    default_probe = model.BUSYBOX if images.find_archive(model.BUSYBOX) else images.probe
    fleet = model.Fleet(
        hosts=tuple(hosts),
        network=model.Network(**dict(wanted.network), decided="name" in wanted.network.model_fields_set),
        store=_build_store(wanted.store, wanted.backend),
        images=replace(images, probe=wanted.images.probe or default_probe),
        backend=wanted.backend,
        swarm=model.Swarm(**dict(wanted.swarm)),
        routed=model.RoutedSettings(**dict(wanted.routed)),
        policy=None if wanted.policy is None else build_policy(wanted.policy, wanted.hosts),
        tunnel=_build_tunnel(wanted.underlay),
        declines_tunnel=wanted.underlay is not None and wanted.underlay.kind == "unencrypted",
        check=replace(build_check_settings(wanted.check, wanted.hosts), decided=True),
        monitor=build_monitor(wanted.monitor) if wanted.monitor else None,
        open_firewall=wanted.open_firewall,
        compose=tuple(_build_compose_source(project, folder) for project in wanted.compose),
    )
    if wanted.bgp:
        path = wanted.bgp.password_file
        password = read_password(_resolve_path(folder, path, "bgp.password_file")) if path else None
        fleet = replace(fleet, bgp=build_bgp(wanted.bgp), bgp_password=password)
    if wanted.networks is not None:
        fleet = replace(fleet, networks=build_wanted_networks(wanted.networks, fleet))
    if MTU_OPTION in fleet.network.options:
        raise InventoryError(
            f"network.options.{MTU_OPTION}", "is set by `network: mtu:`", hint="give it there"
        )
    refuse_unsupported_encryption(fleet)
    return fleet


def _build_tunnel(underlay: GivenTunnel | None) -> model.Tunnel | None:
    if underlay is None:
        return None
    if underlay.kind == "wireguard":
        return model.Tunnel(underlay.port, underlay.subnet)
    if key := min(underlay.model_fields_set - {"kind"}, default=""):
        raise InventoryError(
            f"underlay.{key}", "is a setting of the tunnel, which `unencrypted` declines", hint="remove it"
        )
    return None


def _build_compose_source(project: GivenProject, folder: Path) -> ComposeSource:
    (file,), overrides, env_files = (
        tuple(_resolve_path(folder, text, "compose") for text in texts)
        for texts in ([project.file], project.overrides, project.env_files)
    )
    return ComposeSource(
        file,
        overrides,
        project.project or "",
        env_files,
        tuple(project.profiles),
        tuple((name, tuple(hosts)) for name, hosts in project.place.items()),
        None if project.fleet_socket is None else tuple(project.fleet_socket),
        tuple(project.separate_data),
        build_visits(project.visits),
        _build_members(project),
        _build_detours(project),
        DeclinedHolds(tuple(project.holds.except_), is_off=isinstance(project.holds, NoHolds)),
        project.any_commit,
    )


def _build_detours(project: GivenProject) -> ListedDetours:
    """Return a project's `detours`. Raises `InventoryError` if they contradict themselves."""
    given = project.detours
    if both := sorted({*given.clients} & {*given.except_}):
        problem = f"names {both[0]} under `clients` and under `except`"
        raise InventoryError("compose.detours", problem, hint="an exception gets no detours")
    return ListedDetours(tuple(given.clients), tuple(given.except_))


def _build_members(project: GivenProject) -> ListedMembers:
    """Return a project's `members`. Raises `UsageError` if they name a service twice."""
    sets = tuple(tuple(entry) for entry in project.members if isinstance(entry, list))
    exceptions = tuple(n for entry in project.members if not isinstance(entry, list) for n in entry.except_)
    names = Counter([*exceptions, *(name for services in sets for name in services)])
    if repeated := [name for name, count in names.items() if count > 1]:
        raise InventoryError("compose.members", f"names {repeated[0]} twice", hint="a service is in one set")
    return ListedMembers(sets, exceptions)


def _build_host(name: str, host: GivenHost, ssh: GivenSsh, folder: Path) -> model.Host:
    """Build a host from its inventory entry, with the ``ssh`` section as defaults. Relative paths start at
    ``folder``."""
    user, address, port = split_ssh_target(host.address or name)
    for key, in_address, explicit in (("user", user, host.user), ("port", port, host.port)):
        if in_address and explicit and in_address != explicit:
            raise InventoryError(
                f"hosts.{name}.{key}",
                f"is {explicit}, and `address` says {in_address}",
                hint="give it in one place",
            )
    files = {}
    for key in ("key", "known_hosts"):
        host_paths = getattr(host, key)
        key_path = f"hosts.{name}.{key}" if host_paths else f"ssh.{key}"
        files[key] = tuple(
            _resolve_path(folder, text, key_path) for text in host_paths or getattr(ssh, key) or () if text
        )
    access = model.Access(
        address=address,
        user=host.user or user or ssh.user,
        port=host.port or port or ssh.port,
        key=next(iter(files["key"]), None),
        known_hosts=next(iter(files["known_hosts"]), None),
        more_keys=files["key"][1:],
        more_known_hosts=files["known_hosts"][1:],
        jump=host.jump or (None if host.proxy_command else ssh.jump),
        proxy_command=host.proxy_command or (None if host.jump else ssh.proxy_command),
    )
    zone, endpoint = host.zone or "", host.endpoint or ""
    return model.Host(name, access, host.advertise, host.store, zone, host.manager, endpoint)


def _build_store(wanted: GivenStore, backend: str) -> model.Store:
    """Build the settings of the cluster store (Consul or etcd) from the inventory's ``store`` section, with
    defaults filled in."""
    address, _, port = (wanted.external or "").partition(":")
    # Each of these keys makes sense for one kind of store only, so it decides the kind.
    kind_specific_keys = {"kind", "image", "port", "options", "run_as", "tls", "backup"}
    kind = wanted.kind or (backend if backend in DEFAULT_STORE_IMAGES else CONSUL)
    values: dict[str, Any] = {
        **dict(wanted),
        "backup": model.BackupSchedule(**dict(wanted.backup)),
        "kind": kind,
        "image": wanted.image or DEFAULT_STORE_IMAGES[kind],
        "port": int(port) if port else wanted.port or DEFAULT_STORE_PORTS[kind],
        "external": address,
        "decided": backend in DEFAULT_STORE_IMAGES
        or bool(address)
        or bool(wanted.model_fields_set & kind_specific_keys),
    }
    if refused := check_store_version(kind, get_version_from_tag(values["image"])):
        raise InventoryError("store.image", refused.message, hint=refused.hint)
    return model.Store(**values)


def _refuse_misplaced_store_keys(hosts: Sequence[model.Host], wanted: GivenStore) -> None:
    """Raise `InventoryError` for cluster store settings that don't apply: server settings for an external
    store, or an image for a store that runs as a systemd service."""
    if wanted.run_as == SERVICE and "image" in wanted.model_fields_set:
        raise InventoryError(
            "store.image",
            "is not for a store that runs as a service: it is the hosts' own program",
            hint="remove `image`, or `run_as: service`",
        )
    if not wanted.external:
        return
    managed_store_keys = {"servers", "options", "backup", "image", "port", "tls", "run_as"}
    misplaced = {f"store.{name}": name for name in sorted(wanted.model_fields_set & managed_store_keys)}
    misplaced |= {f"hosts.{host.name}.store": "store: true" for host in hosts if host.store}
    hints = {"port": "write the port after the address: HOST:PORT"}
    for key_path, key in misplaced.items():
        hint = hints.get(key, f"remove `{key}`, or `external`")
        raise InventoryError(key_path, "is not for a store that somebody else runs", hint=hint)


def _refuse_other_backend_keys(hosts: Sequence[model.Host], wanted: GivenInventory) -> None:
    """Raise `InventoryError` for settings that don't fit the inventory's ``backend``, such as a cluster store
    for a swarm, and for an invalid number of managers."""
    if wanted.backend == SWARM:
        marked = [f"hosts.{host.name}.store" for host in hosts if host.store]
        if misplaced := marked or (["store"] if wanted.store.model_fields_set else []):
            raise InventoryError(misplaced[0], "a swarm has no store", hint="remove it, or `backend: swarm`")
    if wanted.backend == ROUTED:
        marked = [f"hosts.{h.name}.{key}" for h in hosts for key in ("store", "manager") if getattr(h, key)]
        if misplaced := marked or [
            key for key in ("store", "swarm") if getattr(wanted, key).model_fields_set
        ]:
            raise InventoryError(misplaced[0], "is not for a routed network", hint="remove it")
    kind = wanted.store.kind
    if kind and wanted.backend in DEFAULT_STORE_IMAGES and wanted.backend != kind:
        raise InventoryError("store.kind", f"is {kind}, and `backend` is {wanted.backend}", hint="remove one")
    if kind == ETCD or wanted.backend == ETCD:
        consul_keys = {"external", "run_as", "tls", "backup"}
        for name in sorted(wanted.store.model_fields_set & consul_keys):
            raise InventoryError(f"store.{name}", "is for a store in Consul", hint=f"remove `{name}`")
    if wanted.backend in DEFAULT_STORE_IMAGES:
        marked = [f"hosts.{host.name}.manager" for host in hosts if host.manager]
        if misplaced := marked or (["swarm"] if wanted.swarm.model_fields_set else []):
            raise InventoryError(misplaced[0], "is for a swarm", hint="remove it, or say `backend: swarm`")
    manager_count = wanted.swarm.managers
    _check_role_count("swarm.managers", manager_count, hosts, "manager", "are the managers")
    if manager_count and manager_count % 2 == 0:
        raise InventoryError(
            "swarm.managers",
            f"is {manager_count}: an even number tolerates no more failures than one less",
            hint=f"take {manager_count - 1} or {manager_count + 1}",
        )


def _check_role_count(
    key_path: str, count: int | None, hosts: Sequence[model.Host], key: str, role_phrase: str
) -> None:
    """Raise `InventoryError` if the wanted ``count`` of managers or store servers is below the number of
    hosts marked ``key: true``, or above the number of all hosts.

    ``key_path`` and ``role_phrase`` are for the message.
    """
    names = [host.name for host in hosts if getattr(host, key)]
    if count and len(names) > count:
        raise InventoryError(
            key_path,
            f"is {count}, and {len(names)} hosts are marked with `{key}: true`: {', '.join(names)}",
            hint=f"mark fewer hosts, or leave `{key_path.rpartition('.')[2]}` out: "
            f"the marked hosts {role_phrase} then",
        )
    if count and count > len(hosts):
        raise InventoryError(key_path, f"is {count}, and there are {len(hosts)} hosts")


def _resolve_path(folder: Path, text: str, key_path: str) -> Path:
    """Expand ``~`` in the path ``text``, and start a relative path at ``folder``. ``key_path`` names the
    inventory key in errors."""
    try:
        return folder / Path(text).expanduser()
    except RuntimeError as e:
        user = text.split("/")[0].removeprefix("~")
        raise InventoryError(key_path, f"there is no user '{user}'") from e
