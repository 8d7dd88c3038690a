"""Decides the mode, the owner and the group of a file that a host has already.

Checkouts of one commit differ in their owners and in what their umasks allow, and that is no change. Nor
is anything taken from a container that has set it.
"""

from __future__ import annotations

import os
import stat
from typing import NamedTuple

from .shipping import (
    ASPECTS,
    CONTROL_MODE,
    LINK,
    MODE,
    OTHERS_WRITE,
    UNKNOWN,
    ShippedFile,
    WantedFile,
)

OTHERS_READ = 0o044
DOCKER_GROUP = -2
"""Stands for the group of Docker's users, whose number differs between hosts."""


class Permissions(NamedTuple):
    """The fields are in the order of `ASPECTS`."""

    mode: int
    owner: int
    group: int


class Revision(NamedTuple):
    """The ``permissions`` that a file is to have, and its ``entry`` in the manifest then. It ``is_blocked``
    if the user has changed something that a container has changed, too."""

    permissions: Permissions
    entry: ShippedFile
    is_changed: bool
    is_blocked: bool = False


class Circumstances(NamedTuple):
    """A container may write at a path that ``is_writable``, and Compose reads one that ``is_control``. The
    user wants one replaced that ``is_named``, and one that ``is_rewritten`` gets another content."""

    is_writable: bool = False
    is_control: bool = False
    is_named: bool = False
    is_rewritten: bool = False


def read_permissions(info: os.stat_result) -> Permissions:
    return Permissions(stat.S_IMODE(info.st_mode), info.st_uid, info.st_gid)


def take_wanted(wanted: WantedFile) -> Revision:
    """Return the revision that makes a file just like the user's."""
    authors = ",".join((wanted.checkout if MODE in wanted.chosen else "", wanted.checkout, wanted.checkout))
    return Revision(
        Permissions(wanted.mode, wanted.owner, DOCKER_GROUP if wanted.group is None else wanted.group),
        ShippedFile(wanted.signature, wanted.mode, 0, wanted.owner, wanted.group, authors),
        is_changed=True,
    )


def is_as_recorded(wanted: WantedFile, shipped: ShippedFile) -> bool:
    """Return whether the user's file has all that `up` has given the host's, which leaves nothing to do."""
    return (wanted.mode, wanted.owner, wanted.group) == (shipped.mode, shipped.owner, shipped.group)


def revise_permissions(
    wanted: WantedFile, shipped: ShippedFile, present: Permissions, given: Circumstances
) -> Revision:
    """Return what becomes of a file that has the ``present`` permissions."""
    if wanted.signature.startswith(LINK):
        return Revision(present, shipped, is_changed=False)
    is_old_control = given.is_control and (shipped.mode, shipped.group) == (CONTROL_MODE, UNKNOWN)
    if wanted.group is None or shipped.group is None or (is_old_control and wanted.mode != CONTROL_MODE):
        # It is, or was, only for Compose.
        is_changed = wanted.mode != shipped.mode or shipped.group not in (UNKNOWN, wanted.group)
        exact = take_wanted(wanted)
        return exact if is_changed or given.is_rewritten else Revision(present, shipped, is_changed=False)
    values, records = (wanted.mode, wanted.owner, wanted.group), (shipped.mode, shipped.owner, shipped.group)
    aspects = [
        _revise_aspect(_Aspect(*parts), wanted, shipped, given)
        for parts in zip(ASPECTS, values, present, records, shipped.authors.split(","))
    ]
    mode, owner, group = aspects
    permissions = Permissions(mode.present, owner.present, group.present)
    if given.is_rewritten:
        permissions = permissions._replace(mode=mode.present & (wanted.mode | ~OTHERS_READ))
    entry = shipped._replace(
        mode=mode.recorded,
        owner=owner.recorded,
        group=group.recorded,
        authors=",".join(aspect.author for aspect in aspects),
        is_corrected=shipped.is_corrected or permissions != present,
    )
    return Revision(permissions, entry, permissions != present, any(found.is_blocked for found in aspects))


class _Aspect(NamedTuple):
    """One of the `ASPECTS` of a file: the user's value, the host's, and the last that `up` has set."""

    name: str
    wanted: int
    present: int
    recorded: int
    author: str
    is_blocked: bool = False


def _revise_aspect(aspect: _Aspect, file: WantedFile, shipped: ShippedFile, given: Circumstances) -> _Aspect:
    is_mode = aspect.name == MODE
    author = file.checkout if file.checkout and (not is_mode or MODE in file.chosen) else aspect.author
    taken = aspect._replace(present=aspect.wanted, recorded=aspect.wanted, author=author)
    if aspect.wanted == aspect.present:
        # What a container has set stays its own, even if one on the user's machine has set the same.
        is_news = aspect.recorded == UNKNOWN or (aspect.recorded != aspect.present and not given.is_writable)
        return taken if is_news and file.checkout else aspect
    # No usual umask takes any other bit away.
    is_chosen = aspect.name in file.chosen or (is_mode and (aspect.wanted ^ aspect.recorded) & ~OTHERS_WRITE)
    # The files of a kept release take back what was corrected since.
    may_take_back = aspect.author == file.checkout if file.checkout else shipped.is_corrected
    is_asked_for = (is_chosen or may_take_back) and aspect.wanted != aspect.recorded
    is_untouched = aspect.recorded == aspect.present or (aspect.recorded == UNKNOWN and not given.is_writable)
    is_free = is_untouched or (is_mode and (given.is_rewritten or not given.is_writable))
    if given.is_named:
        is_taken = is_asked_for or is_chosen or is_free
    else:
        is_taken = is_asked_for and (is_free or not given.is_writable)
    return taken if is_taken else aspect._replace(is_blocked=bool(is_asked_for and file.checkout))
