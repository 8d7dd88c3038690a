"""Plans the steps that bring a project's files on the hosts up to date. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from overweave.agent.model.data_keys import PATH, parse_key
from overweave.agent.model.mount_paths import is_within, locate_mount
from overweave.agent.model.shipping import CONTROL, DELETE, RECORD, SET_ASIDE, find_affected, list_scopes
from overweave.core.frozen import frozen
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.steps.files import CopyFiles, DeleteUnusedFiles, VerifyProject
from overweave.remote.steps import Step, abbreviate_names

from .decisions import Decisions
from .packing import Packer
from .starts import Starts


@frozen
class FileChanges:
    """What a host would do with its shipment, by path, and how many of its files that no longer includes."""

    actions: Mapping[str, str] = field(default_factory=dict)
    unused: int = 0
    removable: int = 0
    """Those of the unused files that no container has mounted."""


@dataclass
class FilePlanner:
    """``changes`` has each host's answer to its shipment from the ``packer``, and ``ahead`` the scopes that
    it gets before any service stops."""

    decided: Decisions
    packer: Packer
    changes: Mapping[str, FileChanges]
    ahead: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @cached_property
    def affected(self) -> dict[str, set[str]]:
        """The services that see a changed file, by host."""
        return {
            host: find_affected(self.changes[host].actions, shipment.scopes, shipment.users)
            for host, shipment in self.packer.shipments.items()
        }

    @cached_property
    def _rewritten(self) -> list[str]:
        """The hosts that get new Compose files. A change of their data may have taken those away."""
        data = self.decided.data
        refilled = {*self.decided.stopping, *(m.target for m in data.moves), *(r.host for r in data.renewals)}
        return [
            host
            for host, shipment in self.packer.shipments.items()
            if host in refilled or self.changes[host].actions.keys() & shipment.control_paths
        ]

    @property
    def withdraws_files(self) -> bool:
        """Whether a host loses another entry's secret. Without a new release, a drain would return it."""
        shipments = self.packer.shipments.items()
        return any(
            self.changes[host].actions.get(path) == DELETE
            for host, shipment in shipments
            for path in shipment.named.get("withheld", ())
        )

    def plan_checks(self) -> Iterator[Step]:
        """Have Compose read the new files on each host, before they replace the old ones."""
        decided, why = self.decided, "a mistake must not reach the running project"
        for host in filter(decided.local.get, self._rewritten):
            shipment = self.packer.shipments[host]
            yield VerifyProject(host, why, decided.bundle.remote, shipment.services, shipment)

    def copy_compose_files(self) -> Iterator[CopyFiles]:
        for host in self._rewritten:
            yield self._copy_control_files(host, self.packer.shipments[host])

    def exclude_services(self, host: str, names: Collection[str]) -> CopyFiles:
        """Return the step after which Compose on a host no longer knows some services."""
        step = self._copy_control_files(host, self.packer.pack_host(host, without=names))
        return replace(step, what=f"{step.what}, without {abbreviate_names(names)}")

    def _copy_control_files(self, host: str, shipment: Shipment) -> CopyFiles:
        return CopyFiles(
            host,
            "Compose runs only this host's services there",
            self.decided.bundle.remote,
            f"the Compose files to {shipment.folder}",
            shipment.control_paths,
            shipment,
        )

    def list_unseen(self, host: str, names: Collection[str]) -> list[str]:
        """Return those of some services' scopes that a host can get at any time: no container there sees
        them, and they have nothing to do with data that is there or arrives."""
        shipment, state, data = self.packer.shipments[host], self.decided.states[host], self.decided.data
        keys = {key for key, found in state.data.items() if found.has_data}
        keys.update(move.key for move in data.moves if move.target == host)
        keys.update(renewal.key for renewal in data.renewals if renewal.host == host)
        paths = (locate_mount(state.record, key.path) for key in map(parse_key, keys) if key.kind == PATH)
        mounted = (path for path, users in shipment.users.items() if state.list_containers(*users))
        busy = [*map(shipment.follow_links, paths), *mounted]
        return [
            path
            for path in self._list_mounted(host, names)
            if shipment.scopes[path] != CONTROL
            and not any(is_within(path, other) or is_within(other, path) for other in busy)
        ]

    def copy_ahead(self) -> Iterator[CopyFiles]:
        for host, scopes in self.ahead.items():
            yield from self._copy_scopes(host, scopes)

    def copy_mounted_files(self, host: str, names: Collection[str]) -> Iterator[CopyFiles]:
        """Update what some services mount on a host."""
        ahead = self.ahead.get(host, ())
        yield from self._copy_scopes(host, [p for p in self._list_mounted(host, names) if p not in ahead])

    def _list_mounted(self, host: str, names: Collection[str]) -> list[str]:
        shipment, actions = self.packer.shipments[host], self.changes[host].actions
        # A folder is gone from a checkout with its last file.
        taken = (path for path, action in actions.items() if action == SET_ASIDE)
        emptied = {scope for path in taken for scope in list_scopes(path, shipment.users)}
        return [
            path
            for path, users in shipment.users.items()
            if (path in shipment.files or path in emptied) and {*users} & {*names}
        ]

    def _copy_scopes(self, host: str, scopes: Sequence[str]) -> Iterator[CopyFiles]:
        shipment = self.packer.shipments[host]
        if scopes:
            paths = (path.replace(shipment.folder, ".", 1) for path in scopes)
            yield CopyFiles(
                host,
                "services mount that",
                self.decided.bundle.remote,
                f"what has changed in {abbreviate_names(paths)}",
                scopes,
                shipment,
            )

    def copy_job_files(self, starts: Starts) -> Iterator[Step]:
        """Update what the jobs mount that a return does not run."""
        for host, names in self.affected.items():
            yield from self.copy_mounted_files(host, [n for n in names if (n, host) not in starts])

    def plan_cleanup(self, starts: Starts) -> Iterator[Step]:
        """Record the files of the services that don't start, and delete those that nobody needs."""
        for host, shipment in self.packer.shipments.items():
            changes = self.changes[host]
            mounted = (
                action for path, action in changes.actions.items() if shipment.scopes.get(path) != CONTROL
            )
            if RECORD in mounted:
                idle = [name for name in self.decided.local[host] if (name, host) not in starts]
                yield from self.copy_mounted_files(host, idle)
            if changes.removable or (changes.unused and host in self._rewritten):
                yield DeleteUnusedFiles(
                    host,
                    "no service here needs them",
                    self.decided.bundle.remote,
                    list(shipment.scopes),
                    shipment.vacated,
                )
