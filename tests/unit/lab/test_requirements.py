"""The error message that lists everything a machine lacks to run a lab."""

from __future__ import annotations

import pytest

from overweave.lab.requirements import (
    BUILD_PACKAGES,
    KERNEL_FEATURE_TESTS,
    PACKAGES,
    list_missing_packages,
    make_requirements_error,
)


@pytest.mark.parametrize(
    ("root", "packages", "features", "message"),
    [
        (
            True,
            ["mmdebstrap", "systemd-container"],
            [],
            "this machine can't run a lab: it lacks the Debian packages mmdebstrap, systemd-container\n"
            "  -> apt-get install mmdebstrap systemd-container",
        ),
        (
            True,
            [],
            ["vxlan", "overlayfs"],
            "this machine can't run a lab: it lacks the kernel features vxlan, overlayfs\n"
            "  -> use a kernel that has them, such as Debian's",
        ),
        (
            False,
            [],
            [],
            "this machine can't run a lab: it lacks root's rights\n  -> run the command as root",
        ),
        (
            False,
            ["iproute2"],
            [],
            "this machine can't run a lab: it lacks the Debian packages iproute2 and root's rights\n"
            "  -> apt-get install iproute2; run the command as root",
        ),
    ],
    ids=["packages", "features", "root", "several"],
)
def test_missing_requirements_message_names_fix(root, packages, features, message):
    assert str(make_requirements_error(root=root, packages=packages, features=features)) == message


def test_each_missing_package_is_named_once():
    programs = {**PACKAGES, **BUILD_PACKAGES}
    installed = {"ip", "chroot", "ssh-keygen"}
    assert list_missing_packages(programs, installed.__contains__) == [
        "iptables",
        "mmdebstrap",
        "systemd-container",
        "util-linux",
    ]
    assert list_missing_packages(programs, lambda _: True) == []


def test_requirements_cover_all_needed_kernel_features():
    assert set(KERNEL_FEATURE_TESTS) == {"network namespaces", "bridge", "veth", "vxlan", "overlayfs"}
