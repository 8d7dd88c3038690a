"""What this machine must have to run a lab. Kernel features are tested by using them."""

from __future__ import annotations

import os
import platform
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from overweave.core.errors import LabUnavailable

from .shell import run

PACKAGES: Mapping[str, str] = {
    "systemd-nspawn": "systemd-container",
    "ip": "iproute2",
    "iptables": "iptables",
    "ssh-keygen": "openssh-client",
    "nsenter": "util-linux",
    "unshare": "util-linux",
    "setsid": "util-linux",
    "setpriv": "util-linux",
}
"""Programs, and the Debian packages that have them."""

BUILD_PACKAGES: Mapping[str, str] = {"mmdebstrap": "mmdebstrap", "chroot": "coreutils"}
"""The programs, with their packages, that are needed only until the image is in the cache."""

DEBIAN_KEYS = Path("/usr/share/keyrings/debian-archive-keyring.gpg")

KERNEL_FEATURE_TESTS: Mapping[str, str] = {
    "network namespaces": "true",
    "bridge": "ip link add t0 type bridge",
    "veth": "ip link add t0 type veth peer name t1",
    "vxlan": "ip link add t0 type vxlan id 1 dstport 4789 local 127.0.0.1",
    "overlayfs": (
        "mount -t tmpfs none /mnt && cd /mnt && mkdir l u w m && "
        "mount -t overlay -o lowerdir=l,upperdir=u,workdir=w none m"
    ),
}
"""Kernel features, and a command that needs each. It runs in its own namespaces, so it leaves nothing
behind."""


CAPABILITIES: Mapping[str, int] = {"CAP_NET_ADMIN": 12, "CAP_SYS_ADMIN": 21}
"""The capabilities that root usually lacks in a container, with their bit numbers."""
LEAVE_CONTAINER_HINT = "run the command on a real or virtual machine, or in a container with --privileged"


class Privilege(NamedTuple):
    """A missing precondition for creating network namespaces, such as root's rights or a capability, and how
    to get it. No package supplies it."""

    name: str
    remedy: str


def find_missing_privilege() -> Privilege | None:
    """Return what keeps this process from creating network namespaces, if anything does."""
    if platform.system() != "Linux":
        return Privilege("a Linux kernel", "run the command in a virtual machine with Debian")
    if os.geteuid() != 0:
        return Privilege("root's rights", "run the command as root")
    effective = int(Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0], 16)
    if missing := [name for name, bit in CAPABILITIES.items() if not effective >> bit & 1]:
        return Privilege(" and ".join(missing), LEAVE_CONTAINER_HINT)
    # seccomp or AppArmor may forbid what the capabilities allow.
    if shutil.which("unshare") and not _succeeds_in_namespace("true"):
        return Privilege("the permission to create namespaces", LEAVE_CONTAINER_HINT)
    return None


def list_missing_features() -> list[str]:
    """Return the kernel features that a lab needs and this machine lacks, such as vxlan or overlayfs."""
    return [name for name, test in KERNEL_FEATURE_TESTS.items() if not _succeeds_in_namespace(test)]


def check_lab_requirements(*, building: bool) -> None:
    """Check that this machine can run a lab, and raise `LabUnavailable` with everything that it lacks.

    ``building`` says that an image has to be built, which needs more programs.
    """
    programs = {**PACKAGES, **(BUILD_PACKAGES if building else {})}
    packages = list_missing_packages(programs, lambda program: shutil.which(program) is not None)
    if building and not DEBIAN_KEYS.exists():
        packages.append("debian-archive-keyring")
    is_root = os.geteuid() == 0
    if is_root and (missing := find_missing_privilege()):
        raise LabUnavailable(f"this machine can't run a lab: it lacks {missing.name}", hint=missing.remedy)
    features = [] if packages or not is_root else list_missing_features()
    if not is_root or packages or features:
        raise make_requirements_error(root=is_root, packages=packages, features=features)


def list_missing_packages(programs: Mapping[str, str], is_installed: Callable[[str], bool]) -> list[str]:
    """Return the sorted names of the packages to install for missing programs. ``programs`` maps each
    program to its package, and ``is_installed`` tests a program."""
    return sorted({package for program, package in programs.items() if not is_installed(program)})


def make_requirements_error(
    *,
    root: bool,
    packages: Iterable[str] = (),
    features: Iterable[str] = (),
    purpose: str = "run a lab",
) -> LabUnavailable:
    """Return the error that lists the packages and kernel features that this machine lacks for a ``purpose``.
    ``root`` says whether the caller is root already."""
    lacks = []
    hints = []
    if packages := list(packages):
        lacks.append(f"the Debian packages {', '.join(packages)}")
        hints.append(f"apt-get install {' '.join(packages)}")
    if features := list(features):
        lacks.append(f"the kernel features {', '.join(features)}")
        hints.append("use a kernel that has them, such as Debian's")
    if not root:
        lacks.append("root's rights")
        hints.append("run the command as root")
    return LabUnavailable(
        f"this machine can't {purpose}: it lacks {' and '.join(lacks)}", hint="; ".join(hints)
    )


def _succeeds_in_namespace(script: str) -> bool:
    """Return whether a shell script succeeds in throw-away network and mount namespaces."""
    return run("unshare", "--net", "--mount", "sh", "-c", script).ok
