"""Decides why a project does not have some files that its hosts have got: mounted ones, and env files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import cached_property
from typing import NamedTuple

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.mount_paths import list_parents
from overweave.agent.model.releases import ROLLBACK, UNDO, list_lineage
from overweave.agent.model.shipping import (
    ABSENT,
    DISCARDED,
    FOLDER,
    LACKING,
    READ_ONLY,
    REMOVED,
    UNDONE,
    ShippedFile,
    digest_deployer,
    digest_names,
)
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.inventory.compose.normalize import is_true
from overweave.projects.reading.local_files import Tree, select_below
from overweave.projects.reading.missing_files import Clone, Provenance
from overweave.projects.reading.model import Bundle, Service
from overweave.projects.releases.history import find_history
from overweave.projects.shipping.shipment import contains_path
from overweave.projects.survey.facts import find_placement

from .decisions import Decisions


class Use(NamedTuple):
    """A ``path`` of the project that a service mounts, with the files that the project has there."""

    service: str
    path: str
    scope: str
    tree: Tree
    is_read_only: bool


def list_uses(bundle: Bundle) -> Iterator[Use]:
    for name, service in bundle.services.items():
        for mount in (mount for mount in service.mounts.values() if mount.scope):
            is_only_read = mount.scope == ABSENT and is_true(mount.written.get("read_only"))
            yield Use(name, mount.path, mount.scope, mount.tree, mount.scope == READ_ONLY or is_only_read)
        yield from (Use(name, path, READ_ONLY, tree, True) for path, tree in service.attached.items())


def _list_missing_env_files(service: Service) -> list[str]:
    paths = (entry["path"] for entry in service.env_files)
    return [path for path in paths if path not in service.inputs and path not in service.host_inputs]


def digest_listings(bundle: Bundle) -> dict[str, str]:
    """Return the argument of the hosts' `list_shipped_files`."""
    env_files = (path for service in bundle.services.values() for path in _list_missing_env_files(service))
    trees = {path: Tree() for path in env_files} | {use.path: use.tree for use in list_uses(bundle)}
    return {path: digest_names(tree) for path, tree in trees.items()}


class MissingFiles:
    """Compares a project with the hosts' manifests. All paths are relative to the project."""

    def __init__(self, decided: Decisions) -> None:
        self._bundle, self._states, self._intent = decided.bundle, decided.states, decided.intent
        self._uses = list(list_uses(decided.bundle))

    @cached_property
    def entries(self) -> dict[str, ShippedFile]:
        """The hosts' entries. Where they differ, that of a host which has missed no run counts."""
        hosts = sorted(self._states, key=lambda host: host in self.current_hosts)
        return {path: ShippedFile(*row) for host in hosts for path, row in self._states[host].shipped.items()}

    @cached_property
    def current_hosts(self) -> list[str]:
        """The hosts that have missed no run."""
        behind = {host for hosts in find_placement(self._states)["behind"].values() for host in hosts}
        return [host for host in self._states if host not in behind]

    @cached_property
    def reasons(self) -> dict[str, str]:
        """Why each mounted file is missing."""
        of_checkout = {path: use for path, use in self._mounted.items() if self._is_of_checkout(use.service)}
        reasons = {path: self._judge_kept_file(path) for path in self._mounted.keys() - of_checkout.keys()}
        # git knows no folders, so these go by what was in them. A mount needs its own.
        emptied = list_parents(*self._deleted)
        tops = {use.path for use in self._uses}
        lacking = of_checkout.keys() - self._deleted.keys() - emptied
        lacking.update(path for path in self._mounted.keys() & tops if self.entries[path].signature == FOLDER)
        lacking |= list_parents(*lacking) & of_checkout.keys()
        reasons |= {path: self._deleted.get(path, REMOVED) for path in of_checkout}
        reasons |= dict.fromkeys(lacking, LACKING)
        # Compose would read one that stays.
        return reasons | dict.fromkeys(self._env_files.keys() & reasons.keys(), REMOVED)

    def refuse_lacking_env_files(self) -> Iterator[Refused]:
        """Yield the refusal for the optional env files that services run with, and that were not deleted."""
        lacking = sorted(self._env_files.keys() - self._deleted.keys())
        if lacking and not (self._intent.target or self._intent.drops_settings):
            names = (f"{path} of {self._env_files[path]}" for path in lacking)
            yield Refused(
                f"{self._bundle.name} runs with env files that are missing here: "
                + to_safe_line(join_first_items([*names], 5), 500),
                hint="copy them from the checkout that has them; --drop-settings goes on without them",
            )

    def refuse_unknown_files(self) -> Iterator[Refused]:
        """Yield a refusal for each service that another checkout has deployed with other files, if none of
        its hosts can say whether this one lacks some."""
        if self._intent.target or self._intent.drops_settings or not self._intent.away:
            return
        history, placed = find_history(self._states), find_placement(self._states)["services"]
        origin = next((release.get("origin") for release in list_lineage(history)), None)
        if not origin or origin["clone"] == Clone(self._bundle.path).key:
            return
        for name in sorted(self._bundle.services.keys() & placed.keys() & history["running"].keys()):
            digest = history["running"][name]["sources"]
            paths = [use.path for use in self._uses if use.service == name and use.is_read_only]
            is_unknown = paths and self._states.keys().isdisjoint(placed[name])
            if is_unknown and digest not in ("", self._bundle.digest_sources(name)):
                names = join_first_items([*map(describe_path, paths)], 5)
                yield Refused(
                    f"{name} has run with other files in {to_safe_line(names, 500)}, and none of its hosts "
                    "answers. This checkout may lack some that git ignores",
                    hint="run this in the checkout that has deployed it; --drop-settings goes on without",
                )

    @cached_property
    def _env_files(self) -> dict[str, str]:
        """The optional env files that are missing, each with a service that has been started with it."""
        return {
            path: name
            for name, service in self._bundle.services.items()
            for path in _list_missing_env_files(service)
            for host in find_placement(self._states)["services"].get(name, ())
            if (state := self._states.get(host)) and path in state.shipped
            if (started := state.record["started"].get(name)) is None
            or started["settings"] != service.settings
        }

    @cached_property
    def _mounted(self) -> dict[str, Use]:
        """The mounted files that are missing, each with its innermost mount."""
        found: dict[str, Use] = {}
        for use in sorted(self._uses, key=lambda use: len(use.path)):
            for name in select_below(self.entries, use.path).keys() - use.tree.keys():
                found[os.path.normpath(f"{use.path}/{name}")] = use
        withheld = self._bundle.withheld
        return {
            path: use
            for path, use in found.items()
            if self.entries[path].group is not None and not any(contains_path(top, path) for top in withheld)
        }

    def _is_of_checkout(self, service: str) -> bool:
        """Return whether a service's files are the user's. They may stand in for those of a lost release."""
        documents = self._bundle.list_parts([service])[0].documents
        return not self._intent.target or any(file.checkout for file in documents.values())

    def _judge_kept_file(self, path: str) -> str:
        """Return why a kept release does not have a file."""
        entry, target = self.entries[path], self._intent.target
        # The release before an adoption has only some of the files that its hosts had.
        if target and "adopted" in target.versions[self._mounted[path].service] and entry.is_tracked is None:
            return ""
        if self._intent.cause.kind in (ROLLBACK, UNDO):
            return UNDONE
        return REMOVED if entry.is_tracked else DISCARDED

    @cached_property
    def _deleted(self) -> dict[str, str]:
        """The files that the user has deleted, each with its reason."""
        paths = {*self._mounted, *self._env_files}
        displaced = {path: DISCARDED for path in self._mounted if self._is_displaced(path)}
        if self._intent.target or not paths:
            return displaced
        clone, lineage = Clone(self._bundle.path), list_lineage(find_history(self._states))
        commit = lineage[0]["commit"] if lineage else ""
        # One that this machine has was left out as the data of a container.
        gone = [path for path in paths if not os.path.lexists(os.path.join(clone.folder, path))]
        # git may have got a file since it was shipped.
        missing = {
            p: Provenance(self._find_clone(p, clone), self.entries[p].is_tracked or None) for p in gone
        }
        deleted = clone.select_deleted(missing, commit)
        discarded = {path for path in deleted if missing[path] == (clone.key, None)}
        # A mount that is missing as a whole is more likely one that was not built or fetched.
        absent = {path for path, use in self._mounted.items() if use.scope == ABSENT}
        reasons = dict.fromkeys(discarded - absent, DISCARDED) | dict.fromkeys(deleted - discarded, REMOVED)
        return displaced | reasons

    def _find_clone(self, path: str, clone: Clone) -> str:
        """Return the key of the clone that has shipped a file. Earlier builds have recorded only a deployer,
        and have left in writable mounts what other checkouts had shipped."""
        shipper, use = self.entries[path].clone, self._mounted.get(path)
        is_own = shipper == digest_deployer(self._intent.who, self._bundle.path)
        return clone.key if is_own and (not use or use.is_read_only) else shipper

    def _is_displaced(self, path: str) -> bool:
        """Return whether the project has a file or a link in the place of a folder on the way to a file."""
        use = self._mounted[path]
        parents = (".", *list_parents(os.path.relpath(path, use.path)))
        return any(name in use.tree and use.tree[name].signature != FOLDER for name in parents)
