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

from . import cgroups, image, network, packages, profiles, recipe, requirements, stand_ins
from . import inventory as lab_inventory
from .host import LabHost
from .locking import locked
from .machine import Machine
from .readiness import wait_until_up
from .shell import must
from .spec import SPEC, Spec, check_name, lock_file, parse_subnet, state_root

Progress = Callable[[str], None]
WIDTH = 8
"""How many hosts are started or removed at the same time."""


def _silent(_: str) -> None:
    pass


@frozen
class Lab:
    """A lab. Its hosts may be off."""

    spec: Spec

    @property
    def name(self) -> str:
        return self.spec.name

    @property
    def hosts(self) -> tuple[LabHost, ...]:
        return tuple(LabHost(self.spec, number) for number in self.spec.numbers)

    def host(self, name: str) -> LabHost:
        """Raises `UsageError` if the lab has no host of that name."""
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

        Raises `UsageError` if there is none, and `LabUnavailable` unless root asks.
        """
        check_name(name)
        labs = {lab.name: lab for lab in cls.all()}
        if name not in labs:
            raise no_lab(name, labs)
        return labs[name]

    @classmethod
    def all(cls) -> list[Lab]:
        """Every existing lab, by name. Raises `LabUnavailable` unless root asks."""
        if state_root().exists() and not os.access(state_root(), os.R_OK, effective_ids=True):
            raise requirements.explain(root=False)
        names = sorted(path.parent.name for path in state_root().glob(f"*/{SPEC}"))
        return [cls(spec) for name in names if (spec := Spec.read(name))]

    @classmethod
    def up(
        cls,
        name: str = "lab",
        hosts: int | None = None,
        subnet: str | None = None,
        engines: Sequence[str] = (),
        progress: Progress = _silent,
        behind_nat: int | None = None,
        like: Sequence[str] = (),
    ) -> Lab:
        """Create a lab, or complete an existing one: boot the hosts that are off, and add missing ones.

        ``hosts`` is their number, ``subnet`` an IPv4 range in CIDR form, and ``engines`` are names from
        `recipe.RECIPES` that the hosts take in turn. ``behind_nat`` is how many hosts, the last ones, have a
        router of their own. The hosts take the profiles in ``like`` in turn, each as `profiles.parse` reads
        it. Without these arguments an existing lab stays as it is. A new lab has 3 hosts, or one for each
        engine or profile, in the next free /24 of 10.96.0.0/16, with `recipe.DEFAULT`, or with
        `profiles.ENGINE` if it has profiles.
        Returns when every host answers ssh and has an active engine, unless it is fresh. If it fails or is
        interrupted, it removes what it made.

        Raises `LabUnavailable` if this machine can't run a lab, `UsageError` for impossible arguments or ones
        that contradict the existing lab, and `DeadlineExceeded` if a host does not come up.
        """
        check_name(name)
        wanted = None if subnet is None else parse_subnet(subnet)
        turns = tuple(profiles.spell(profiles.parse(text)) for text in like)
        named = tuple(engines) or (profiles.ENGINE if turns else recipe.DEFAULT,)
        building = None in [image.cached(engine) for engine in named]
        profiles.check_engines(turns, named)
        requirements.check(building=building)
        with _held(name) as lock:
            before = Spec.read(name)
            if before is None:
                count = max(3, len(named), len(turns)) if hosts is None else hosts
                routed = last_hosts(behind_nat or 0, count)
                lab = cls._begin(name, count, named, wanted, routed, turns, progress)
            else:
                lab = cls(grown(before, hosts, tuple(engines), wanted, behind_nat, turns))
            with lab._undone_on_failure(before):
                lab._make(lock, progress)
        return lab

    def down(self, progress: Progress = _silent) -> None:
        """Remove the lab and everything that it made, whatever state it is in."""
        with _held(self.name):
            current = Spec.read(self.name)
            if current is not None:
                Lab(current)._remove()
                progress(f"lab '{self.name}' is gone")

    def inventory(self) -> str:
        """The text of an inventory for this lab."""
        folders = dict(zip(self.spec.engines, self.spec.images, strict=True))
        # The oldest first: an old engine's seccomp filter may block system calls of new programs.
        oldest = [image.Image(Path(folders[engine])) for engine in recipe.RECIPES if engine in folders]
        fresh = any("fresh" in host.like for host in self.hosts)
        images = {} if fresh else image.container_images(oldest)
        names = {image.repository(name): name for name in images}
        return lab_inventory.inventory(
            hosts={host.name: host.address for host in self.hosts},
            key=self.key,
            known_hosts=self.known_hosts,
            store=names.get(recipe.store(self.spec.engines), ""),
            probe=names.get("busybox", ""),
            archives=images,
        )

    def write_inventory(self, path: Path) -> None:
        write_atomically(path, self.inventory())

    @classmethod
    def _begin(
        cls,
        name: str,
        hosts: int,
        engines: tuple[str, ...],
        subnet: IPv4Network | None,
        behind_nat: tuple[int, ...],
        like: tuple[str, ...],
        progress: Progress,
    ) -> Lab:
        images = tuple(str(image.ensure(engine, progress).folder) for engine in engines)
        with locked(state_root() / "subnets.lock"):
            free = network.free_subnet(subnet, [lab.spec.network for lab in cls.all()])
            spec = Spec(name, engines, str(free), hosts, images, cgroups.lab_folders(name), behind_nat, like)
            if strangers := network.foreign_names(spec):
                raise LabUnavailable(
                    f"lab '{name}' needs names that are already in use: {', '.join(strangers)}",
                    hint="remove these, or give the lab another name",
                )
            spec.save()
        return cls(spec)

    def _make(self, lock: int, progress: Progress) -> None:
        # Saved before anything is made, so that everything can be found and removed.
        self.spec.save()
        Machine().enter(self.spec.folder)
        if not self.key.with_suffix(".pub").exists():
            self.key.unlink(missing_ok=True)
            must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", f"lab {self.name}", "-f", str(self.key))
        public = self.key.with_suffix(".pub").read_text()
        network.make_bridge(self.spec)
        off = [host for host in self.hosts if not host.running]
        if off:
            packages.ensure(progress)
        new = [host for host in off if not host.has_disk]
        layers = {host.like: stand_ins.ensure(host.like, progress) for host in new}
        _each(new, lambda host: host.prepare(public, layers[host.like]))
        self._write_names()
        if off:
            progress(f"starting {len(off)} of {self.spec.count} hosts in {self.spec.subnet}")
        _each(off, lambda host: _power_cycle(host, lock))
        wait_until_up(self.hosts, progress if off else _silent)

    def _write_names(self) -> None:
        addresses = {host.name: host.address for host in self.hosts}
        for host in self.hosts:
            own = {host.name: str(self.spec.own_address(host.number))}
            (host.etc / "hosts").write_text(lab_inventory.etc_hosts(addresses | own))
        keys = {host.name: (host.address, host.public_key) for host in self.hosts}
        write_atomically(self.known_hosts, lab_inventory.known_hosts(keys))

    @contextmanager
    def _undone_on_failure(self, before: Spec | None) -> Iterator[None]:
        try:
            yield
        except BaseException:
            if before is None:
                self._remove()
            else:
                _each(self.hosts[before.count :], LabHost.erase)
                rest = Lab(replace(self.spec, count=before.count, behind_nat=before.behind_nat))
                rest.spec.save()
                # Hosts that were never created have no file to write to.
                with suppress(OSError):
                    rest._write_names()
            raise

    def _remove(self) -> None:
        _each(self.hosts, LabHost.erase)
        network.remove_bridge(self.spec)
        cgroups.remove_groups(map(Path, self.spec.cgroups))
        # The spec goes last: while it exists, everything that is left can be found and removed.
        for path in self.spec.folder.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != SPEC:
                path.unlink()
        Machine().leave(self.spec.folder)
        shutil.rmtree(self.spec.folder)


@contextmanager
def _held(name: str) -> Iterator[int]:
    """Hold a lab's lock. Creates the folder of all labs, and removes it with the last one.

    No other user of this machine may look into that folder, because the hosts' disks have keys and setuid
    programs. The hosts' own users must be able to read their files, whatever the operator's umask is.
    """
    umask = os.umask(0o022)
    root = state_root()
    root.mkdir(parents=True, exist_ok=True)
    root.chmod(0o700)
    try:
        with locked(lock_file(name), keep=True) as lock:
            try:
                yield lock
            finally:
                if Spec.read(name) is None:
                    lock_file(name).unlink()
    finally:
        os.umask(umask)
        with suppress(OSError):
            root.rmdir()


def _power_cycle(host: LabHost, lock: int) -> None:
    host.kill()
    host.start(lock)


def last_hosts(behind_nat: int, hosts: int) -> tuple[int, ...]:
    """The numbers of the last ``behind_nat`` of the ``hosts``."""
    if not 0 <= behind_nat <= hosts:
        raise UsageError(
            f"{behind_nat} of {hosts} hosts can't be behind routers",
            hint=f"choose --behind-nat from 0 to {hosts}",
        )
    return tuple(range(hosts - behind_nat + 1, hosts + 1))


def grown(
    before: Spec,
    hosts: int | None,
    engines: tuple[str, ...],
    subnet: IPv4Network | None,
    behind_nat: int | None,
    like: tuple[str, ...] = (),
) -> Spec:
    """``before`` with the wanted number of hosts. Only new hosts can get routers. Refuses other changes."""
    count = before.count if hosts is None else hosts
    routers = len(before.behind_nat)
    new_routers = 0 if behind_nat is None else behind_nat - routers
    as_it_is = (engines or before.engines, subnet or before.network) == (before.engines, before.network)
    if not as_it_is or like not in ((), before.profiles) or not 0 <= new_routers <= count - before.count:
        kinds = f" like {','.join(before.profiles)}" if before.profiles else ""
        raise UsageError(
            f"lab '{before.name}' already exists: {before.count} hosts{kinds}, {','.join(before.engines)}, "
            f"{before.subnet}{f', {routers} behind routers' if routers or new_routers else ''}",
            hint="it can only grow; for other changes run `fab lab.down` first, or choose another name",
        )
    for folder in before.images:
        image.Image(Path(folder)).require()
    grown = replace(before, count=count, behind_nat=(*before.behind_nat, *last_hosts(new_routers, count)))
    # A host that a killed `up` has just started is in its control groups before it runs.
    if any(host.processes for host in Lab(before).hosts):
        return grown
    # After a reboot the control groups are gone, and perhaps their parents, too.
    cgroups.remove_groups(map(Path, before.cgroups))
    return replace(grown, cgroups=cgroups.lab_folders(before.name))


def _each(hosts: Iterable[LabHost], work: Callable[[LabHost], None]) -> None:
    """Do ``work`` for every host, a few at a time. Raises the first error after all have ended."""
    pool = ThreadPoolExecutor(WIDTH)
    try:
        futures = [pool.submit(work, host) for host in hosts]
        wait(futures)
    finally:
        pool.shutdown(cancel_futures=True)
    for future in futures:
        future.result()


def no_lab(name: str, existing: Iterable[str]) -> UsageError:
    """The error for a lab that does not exist, with the names of those that do."""
    names = ", ".join(existing)
    hint = f"choose one with --name: {names}" if names else "`fab lab.up` makes one"
    return UsageError(f"there is no lab '{name}'", hint=hint)
