"""Create, find, grow and remove labs."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

from overweave.core.errors import LabUnavailable, UsageError
from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from . import cgroups, engine_folders, image, network, packages, profiles, recipe, requirements, stand_ins
from . import inventory as lab_inventory
from .host import LabHost
from .locking import locked
from .machine import Machine
from .readiness import wait_until_up
from .shell import must
from .spec import SPEC_FILE, LabSpec, check_lab_name, get_lock_path, get_state_root, parse_subnet

Progress = Callable[[str], None]
MAX_PARALLEL_HOSTS = 8
"""How many hosts are started or removed at the same time."""


def _ignore_progress(_: str) -> None:
    pass


@frozen
class Lab:
    """A set of throw-away Docker hosts on this machine. The hosts may be powered off."""

    spec: LabSpec

    @property
    def name(self) -> str:
        return self.spec.name

    @property
    def hosts(self) -> tuple[LabHost, ...]:
        return tuple(LabHost(self.spec, number) for number in self.spec.host_numbers)

    def host(self, name: str) -> LabHost:
        """Return the host with this name. Raises `UsageError` if the lab has none."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise UsageError(
            f"lab '{self.name}' has no host '{name}'", hint=f"its hosts are host1 to host{self.spec.count}"
        )

    @property
    def key(self) -> Path:
        """The operator's private ssh key."""
        return self.spec.folder / "id_ed25519"

    @property
    def known_hosts(self) -> Path:
        return self.spec.folder / "known_hosts"

    @classmethod
    def load(cls, name: str = "lab") -> Lab:
        """Find an existing lab, even one whose `up` was killed.

        Raises `UsageError` if there is none, and `LabUnavailable` unless the caller is root.
        """
        check_lab_name(name)
        labs = {lab.name: lab for lab in cls.all()}
        if name not in labs:
            raise make_unknown_lab_error(name, labs)
        return labs[name]

    @classmethod
    def all(cls) -> list[Lab]:
        """Return every existing lab, sorted by name. Raises `LabUnavailable` unless the caller is root."""
        if get_state_root().exists() and not os.access(get_state_root(), os.R_OK, effective_ids=True):
            raise requirements.make_requirements_error(root=False)
        names = sorted(path.parent.name for path in get_state_root().glob(f"*/{SPEC_FILE}"))
        return [cls(spec) for name in names if (spec := LabSpec.read(name))]

    @classmethod
    def up(
        cls,
        name: str = "lab",
        hosts: int | None = None,
        subnet: str | None = None,
        engines: Sequence[str] = (),
        progress: Progress = _ignore_progress,
        behind_nat: int | None = None,
        like: Sequence[str] = (),
    ) -> Lab:
        """Create a lab of throw-away Docker hosts, or complete an existing one: boot the hosts that are off,
        and add missing ones.

        ``hosts`` is their number, and ``subnet`` an IPv4 range in CIDR form. ``engines`` are Docker variants
        from `recipe.RECIPES` or folders with Docker's programs, and ``like`` has profiles of systems to
        imitate, such as ``ubuntu+cloud``; both are assigned to the hosts round-robin. ``behind_nat`` is how
        many hosts, the last ones, have a NAT router of their own.

        Without these arguments an existing lab stays as it is. A new lab has 3 hosts, or one for each engine
        or profile, in the next free /24 of 10.96.0.0/16, with `recipe.DEFAULT_ENGINE`, or with
        `profiles.PROFILE_ENGINE` if it has profiles. Returns when every host answers ssh and runs Docker,
        which hosts with the profile ``fresh`` need not have. If it fails or is interrupted, it removes what
        it made.

        Raises `LabUnavailable` if this machine can't run a lab, `UsageError` for impossible arguments or ones
        that contradict the existing lab, and `DeadlineExceeded` if a host does not come up.
        """
        check_lab_name(name)
        requested_subnet = None if subnet is None else parse_subnet(subnet)
        host_profiles = tuple(profiles.format_profiles(profiles.parse_profiles(text)) for text in like)
        given_engines = tuple(map(engine_folders.parse_engine, engines))
        engine_names = given_engines or (profiles.PROFILE_ENGINE if host_profiles else recipe.DEFAULT_ENGINE,)
        building = None in [image.find_cached_image(recipe.get_variant(engine)) for engine in engine_names]
        profiles.check_engines(host_profiles, engine_names)
        requirements.check_lab_requirements(building=building)
        with _hold_lab_lock(name) as lock:
            existing_spec = LabSpec.read(name)
            if existing_spec is None:
                count = max(3, len(engine_names), len(host_profiles)) if hosts is None else hosts
                nat_hosts = select_nat_hosts(behind_nat or 0, count)
                lab = cls._register_new_lab(
                    name, count, engine_names, requested_subnet, nat_hosts, host_profiles, progress
                )
            else:
                lab = cls(
                    grow_spec(
                        existing_spec, hosts, given_engines, requested_subnet, behind_nat, host_profiles
                    )
                )
            with lab._roll_back_on_failure(existing_spec):
                lab._create_and_boot_hosts(lock, progress)
        return lab

    def down(self, progress: Progress = _ignore_progress) -> None:
        """Remove the lab and everything that it made, whatever state it is in."""
        with _hold_lab_lock(self.name):
            current = LabSpec.read(self.name)
            if current is not None:
                Lab(current)._remove_all_resources()
                progress(f"lab '{self.name}' is gone")

    def inventory(self) -> str:
        """Return an inventory for this lab as YAML text."""
        variants = [recipe.get_variant(engine) for engine in self.spec.engines]
        folders = dict(zip(variants, self.spec.images, strict=True))
        # The oldest first: an old engine's seccomp filter may block system calls of new programs.
        oldest_first = [image.Image(Path(folders[engine])) for engine in recipe.RECIPES if engine in folders]
        has_fresh_host = any("fresh" in host.profiles for host in self.hosts)
        images = {} if has_fresh_host else image.merge_container_images(oldest_first)
        names = {image.repository(name): name for name in images}
        return lab_inventory.render_inventory(
            hosts={host.name: host.address for host in self.hosts},
            key=self.key,
            known_hosts=self.known_hosts,
            store=names.get(recipe.choose_store_kind(variants), ""),
            probe=names.get("busybox", ""),
            archives=images,
        )

    def write_inventory(self, path: Path) -> None:
        write_atomically(path, self.inventory())

    @classmethod
    def _register_new_lab(
        cls,
        name: str,
        hosts: int,
        engines: tuple[str, ...],
        subnet: IPv4Network | None,
        behind_nat: tuple[int, ...],
        like: tuple[str, ...],
        progress: Progress,
    ) -> Lab:
        """Build a new lab's base images, reserve its subnet and save its settings. No host is created yet.

        ``behind_nat`` has the numbers of the hosts that get a NAT router, and ``like`` the systems that hosts
        imitate, such as ``ubuntu+cloud``.
        """
        variants = map(recipe.get_variant, engines)
        images = tuple(str(image.ensure_engine_image(variant, progress).folder) for variant in variants)
        programs = engine_folders.ensure_copies(engines)
        with locked(get_state_root() / "subnets.lock"):
            chosen_subnet = network.choose_free_subnet(subnet, [lab.spec.network for lab in cls.all()])
            spec = LabSpec(
                name,
                engines,
                str(chosen_subnet),
                hosts,
                images,
                cgroups.list_lab_cgroups(name),
                behind_nat,
                like,
                programs,
            )
            if taken_names := network.find_name_conflicts(spec):
                raise LabUnavailable(
                    f"lab '{name}' needs names that are already in use: {', '.join(taken_names)}",
                    hint="remove these, or give the lab another name",
                )
            spec.save()
        return cls(spec)

    def _create_and_boot_hosts(self, lock: int, progress: Progress) -> None:
        """Create the lab's bridge and missing hosts, boot the hosts that are off, and wait for them. ``lock``
        is the descriptor of the lab's lock file."""
        # Saved before anything is made, so that everything can be found and removed.
        self.spec.save()
        Machine().register_lab(self.spec.folder)
        if not self.key.with_suffix(".pub").exists():
            self.key.unlink(missing_ok=True)
            must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", f"lab {self.name}", "-f", str(self.key))
        public_key = self.key.with_suffix(".pub").read_text()
        network.make_bridge(self.spec)
        stopped_hosts = [host for host in self.hosts if not host.running]
        if stopped_hosts:
            packages.ensure(progress)
        new_hosts = [host for host in stopped_hosts if not host.has_disk]
        layers = {
            host.name: stand_ins.ensure_profile_layers(host.profiles, progress, host.programs)
            for host in new_hosts
        }
        _run_for_each_host(new_hosts, lambda host: host.prepare(public_key, layers[host.name]))
        self._write_hosts_files()
        if stopped_hosts:
            progress(f"starting {len(stopped_hosts)} of {self.spec.count} hosts in {self.spec.subnet}")
        _run_for_each_host(stopped_hosts, lambda host: _power_cycle(host, lock))
        wait_until_up(self.hosts, progress if stopped_hosts else _ignore_progress)

    def _write_hosts_files(self) -> None:
        """Write each host's /etc/hosts and the lab's known_hosts."""
        addresses = {host.name: host.address for host in self.hosts}
        for host in self.hosts:
            own_entry = {host.name: str(self.spec.get_eth0_address(host.number))}
            (host.etc / "hosts").write_text(lab_inventory.render_etc_hosts(addresses | own_entry))
        keys = {host.name: (host.address, host.public_key) for host in self.hosts}
        write_atomically(self.known_hosts, lab_inventory.render_known_hosts(keys))

    @contextmanager
    def _roll_back_on_failure(self, previous_spec: LabSpec | None) -> Iterator[None]:
        """Remove the added hosts if the block fails, or the whole lab if ``previous_spec`` is None."""
        try:
            yield
        except BaseException:
            if previous_spec is None:
                self._remove_all_resources()
            else:
                _run_for_each_host(self.hosts[previous_spec.count :], LabHost.erase)
                remaining_lab = Lab(
                    replace(self.spec, count=previous_spec.count, behind_nat=previous_spec.behind_nat)
                )
                remaining_lab.spec.save()
                # Hosts that were never created have no file to write to.
                with suppress(OSError):
                    remaining_lab._write_hosts_files()
            raise

    def _remove_all_resources(self) -> None:
        _run_for_each_host(self.hosts, LabHost.erase)
        network.remove_bridge(self.spec)
        cgroups.remove_groups(map(Path, self.spec.cgroups))
        # The spec goes last: while it exists, everything that is left can be found and removed.
        for path in self.spec.folder.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != SPEC_FILE:
                path.unlink()
        Machine().leave(self.spec.folder)
        shutil.rmtree(self.spec.folder)


@contextmanager
def _hold_lab_lock(name: str) -> Iterator[int]:
    """Lock the named lab for the block, and yield the lock file's descriptor.

    The state folder of all labs is created first, and removed afterwards if it is empty. It has mode 0700,
    because the hosts' disks have keys and setuid programs. The block runs with umask 022, so that users
    inside the hosts can read the files that it creates.
    """
    umask = os.umask(0o022)
    root = get_state_root()
    root.mkdir(parents=True, exist_ok=True)
    root.chmod(0o700)
    try:
        with locked(get_lock_path(name), keep=True) as lock:
            try:
                yield lock
            finally:
                if LabSpec.read(name) is None:
                    get_lock_path(name).unlink()
    finally:
        os.umask(umask)
        with suppress(OSError):
            root.rmdir()


def _power_cycle(host: LabHost, lock: int) -> None:
    """Kill whatever is left of a lab host, and boot it. ``lock`` is the descriptor of the lab's lock file."""
    host.kill()
    host.start(lock)


def select_nat_hosts(behind_nat: int, host_count: int) -> tuple[int, ...]:
    """Return the numbers of the hosts that get a NAT router: the last ``behind_nat`` of ``host_count``."""
    if not 0 <= behind_nat <= host_count:
        raise UsageError(
            f"{behind_nat} of {host_count} hosts can't be behind routers",
            hint=f"choose --behind-nat from 0 to {host_count}",
        )
    return tuple(range(host_count - behind_nat + 1, host_count + 1))


def grow_spec(
    existing: LabSpec,
    hosts: int | None,
    engines: tuple[str, ...],
    subnet: IPv4Network | None,
    behind_nat: int | None,
    like: tuple[str, ...] = (),
) -> LabSpec:
    """Return an existing lab's settings, enlarged to ``hosts`` hosts, of which ``behind_nat`` have a NAT
    router. None or an empty argument keeps the current value.

    Raises `UsageError` for any other change: fewer hosts, a router for an existing host, or different
    engines, subnet or imitated systems (``like``). If no host runs, the lab's old control groups are
    removed and chosen anew.
    """
    count = existing.count if hosts is None else hosts
    routers = len(existing.behind_nat)
    new_routers = 0 if behind_nat is None else behind_nat - routers
    is_unchanged = (engines or existing.engines, subnet or existing.network) == (
        existing.engines,
        existing.network,
    )
    if (
        not is_unchanged
        or like not in ((), existing.profiles)
        or not 0 <= new_routers <= count - existing.count
    ):
        kinds = f" like {','.join(existing.profiles)}" if existing.profiles else ""
        raise UsageError(
            f"lab '{existing.name}' already exists: {existing.count} hosts{kinds}, "
            f"{','.join(existing.engines)}, "
            f"{existing.subnet}{f', {routers} behind routers' if routers or new_routers else ''}",
            hint="it can only grow; for other changes run `overweave lab.down` first, or choose another name",
        )
    for folder in existing.images:
        image.Image(Path(folder)).check_exists()
    for engine, copy in zip(existing.engines, existing.programs, strict=False):
        if copy and engines and engine_folders.compute_programs_key(Path(engine)) != Path(copy).name:
            raise UsageError(
                f"the programs in {engine} have changed since lab '{existing.name}' was made",
                hint="run `overweave lab.down` first, or leave --engine out to keep the lab's programs",
            )
        if copy:
            image.check_in_cache(Path(copy))
    grown_spec = replace(
        existing, count=count, behind_nat=(*existing.behind_nat, *select_nat_hosts(new_routers, count))
    )
    # A host that a killed `up` has just started is in its control groups before it runs.
    if any(host.processes for host in Lab(existing).hosts):
        return grown_spec
    # After a reboot the control groups are gone, and perhaps their parents, too.
    cgroups.remove_groups(map(Path, existing.cgroups))
    return replace(grown_spec, cgroups=cgroups.list_lab_cgroups(existing.name))


def _run_for_each_host(hosts: Iterable[LabHost], work: Callable[[LabHost], None]) -> None:
    """Do ``work`` for every host, a few at a time. Raises the first error after all have ended."""
    pool = ThreadPoolExecutor(MAX_PARALLEL_HOSTS)
    try:
        futures = [pool.submit(work, host) for host in hosts]
        wait(futures)
    finally:
        pool.shutdown(cancel_futures=True)
    for future in futures:
        future.result()


def make_unknown_lab_error(name: str, existing: Iterable[str]) -> UsageError:
    """Return the error for a lab that does not exist, with the names of the labs that do."""
    names = ", ".join(existing)
    hint = f"choose one with --name: {names}" if names else "`overweave lab.up` makes one"
    return UsageError(f"there is no lab '{name}'", hint=hint)
