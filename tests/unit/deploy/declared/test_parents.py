"""Tests how a host finds out whether its kernel can create interfaces of each kind."""

from __future__ import annotations

from overweave.deploy.declared.parents import TEST_LINKS


def test_kernel_support_check_creates_macvlan_and_ipvlan_on_separate_parent_interfaces():
    """A kernel that has both refuses the second on one link: "Device or resource busy" (Debian 13)."""
    under = {kind: TEST_LINKS[kind].split()[1] for kind in ("macvlan", "ipvlan")}
    assert under == {"macvlan": "ow-under", "ipvlan": "ow-link-under"}
    assert TEST_LINKS["under"] == "type veth peer name ow-under"
