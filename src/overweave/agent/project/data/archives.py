"""Copies all of some data with tar, for hosts without rsync."""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING

from overweave.agent.project.base.host_project import HostProject, receive_input, send_output
from overweave.agent.project.files.origins import NOT_DATA

from .checksums import list_attributes
from .places import locate_data, locate_unfinished
from .placing import create_place, create_unfinished, split_path

if TYPE_CHECKING:
    from collections.abc import Mapping

TAR = ("tar", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--blocking-factor=128")
"""ACLs travel as attributes: --acls would go by the users' names, whose numbers differ between hosts."""


def send_archive(project: HostProject, key: str) -> None:
    path = locate_data(project, key).path
    folder, name = split_path(path)
    options = ("--sparse", "--format=posix", "--anchored", *(f"--exclude=./{name}" for name in NOT_DATA))
    send_output(f"{path} can't be read", *TAR, *options, "-C", folder, "-cf-", "--", name)


def receive_archive(project: HostProject, key: str, labels: Mapping[str, str]) -> None:
    """Unpack what `send_archive` streams, as an unfinished copy. A new volume gets these ``labels``."""
    path = create_place(project, key, labels).path
    copy = create_unfinished(path, anew=True)
    # The files would inherit an ACL from the folders above.
    for name in list_attributes(copy):
        os.removexattr(copy, name)
    try:
        receive_input(f"{path} can't be written", *TAR, "-C", copy, "-xpf-")
    except BaseException:
        shutil.rmtree(locate_unfinished(path), ignore_errors=True)
        raise
