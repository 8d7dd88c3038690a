"""The scripts that repair an overlay's namespace, run with stubs for ip, bridge and nsenter."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock, FakeHost, FakeStore

from overweave.agent.model.docker_insides import DOCKER_NETNS_FOLDER
from overweave.core.errors import CommandFailed
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.remote.apply.fleet_context import StepContext
from overweave.remote.steps import FdbRepair, RemoveVxlan, RepairFdb

NSENTER_STUB = """\
#!/bin/sh
[ ! -e "$ROOT/no-nsenter" ] || exit 1
shift
exec "$@"
"""
BRIDGE_STUB = """\
#!/bin/sh
echo "bridge $*" >> "$ROOT/calls"
"""
IP_STUB = """\
#!/bin/sh
case "$*" in
"-o link show type veth") cat "$ROOT/veth" ;;
"-o link show type vxlan") cat "$ROOT/detail" ;;
"-o -d link show dev "*) [ -s "$ROOT/detail" ] && cat "$ROOT/detail" ;;
"-o addr show dev "*" scope global") cat "$ROOT/addresses" ;;
*) echo "ip $*" >> "$ROOT/calls" ;;
esac
"""
LEFTOVER_LINK = (
    "7: vx-000100-aaaaa: <BROADCAST> state DOWN \\    link/ether 02:00 \\    vxlan id 256 dstport 4789 "
)
REMOVAL_CALLS = ["ip link del dev vx-000100-aaaaa"]


class StubbedNetworkHost(FakeHost):
    def __init__(self, root):
        super().__init__(Host("a", Access("10.0.0.1")), root)
        for name, text in (("nsenter", NSENTER_STUB), ("bridge", BRIDGE_STUB), ("ip", IP_STUB)):
            (root / "bin" / name).write_text(text)
            (root / "bin" / name).chmod(0o755)
        self.folder = self.path(DOCKER_NETNS_FOLDER)
        self.folder.mkdir(parents=True)
        self.says(veth="", detail=LEFTOVER_LINK, addresses="")

    def says(self, **answers):
        """Write the files from which the stub programs answer."""
        for name, text in answers.items():
            (self.root / name).write_text(text)

    def calls(self):
        file = self.root / "calls"
        return file.read_text().splitlines() if file.exists() else []


def make_context(kernel):
    return StepContext({"a": kernel}, FakeStore(), FakeClock(), CancelFlag(), lambda host, what: None)


@pytest.fixture
def kernel(tmp_path):
    return StubbedNetworkHost(tmp_path / "a")


def make_fdb_repair(**rows):
    return RepairFdb("a", "why", "n", "1-aaaaaaaaaa", "vxlan0", **rows)


def test_fdb_repair_writes_and_deletes_fdb_and_neighbour_entries(kernel):
    (kernel.folder / "1-aaaaaaaaaa").touch()
    step = make_fdb_repair(
        write=(FdbRepair("10.9.0.2", "02:02", "10.0.0.2"),),
        drop_neighbours=("10.9.0.3",),
        drop_forwarding=(("02:03", "10.0.0.3"),),
    )
    step.run(make_context(kernel))
    assert kernel.calls() == [
        "ip neigh show dev vxlan0",
        "bridge fdb replace 02:02 dev vxlan0 dst 10.0.0.2 self permanent",
        "ip neigh replace 10.9.0.2 lladdr 02:02 dev vxlan0 nud permanent",
        "ip neigh del 10.9.0.3 dev vxlan0",
        "bridge fdb del 02:03 dev vxlan0 dst 10.0.0.3 self",
    ]


def test_fdb_repair_handles_entries_beyond_argument_size_limit(kernel):
    (kernel.folder / "1-aaaaaaaaaa").touch()
    make_fdb_repair(drop_neighbours=tuple(f"10.211.100.{n:0100}" for n in range(1500))).run(
        make_context(kernel)
    )
    assert sum(" del " in call for call in kernel.calls()) == 1500


def test_fdb_repair_skips_missing_namespace(kernel):
    make_fdb_repair(write=(FdbRepair("10.9.0.2", "02:02", "10.0.0.2"),)).run(make_context(kernel))
    assert kernel.calls() == []


def make_vxlan_removal(path="", with_namespace=False):
    return RemoveVxlan("a", "why", path, "vx-000100-aaaaa", 256, with_namespace)


def test_leftover_vxlan_device_is_deleted(kernel):
    make_vxlan_removal().run(make_context(kernel))
    assert kernel.calls() == REMOVAL_CALLS


@pytest.mark.parametrize("detail", ["", LEFTOVER_LINK.replace("id 256", "id 2567")])
def test_vxlan_removal_skips_missing_device_or_changed_vni(kernel, detail):
    kernel.says(detail=detail)
    make_vxlan_removal().run(make_context(kernel))
    assert kernel.calls() == []


@pytest.mark.parametrize(
    "answers",
    [
        {"detail": LEFTOVER_LINK.replace("state DOWN", "master br7 state DOWN")},
        {"addresses": "7: vx-000100-aaaaa    inet 10.9.9.9/24 scope global vx-000100-aaaaa"},
        {"addresses": "7: vx-000100-aaaaa    inet6 fd00::9/64 scope global"},
    ],
)
def test_vxlan_removal_refuses_device_with_address_or_bridge(kernel, answers):
    kernel.says(**answers)
    with pytest.raises(CommandFailed) as caught:
        make_vxlan_removal().run(make_context(kernel))
    assert caught.value.output.strip() == "it has an address or a bridge now, so somebody uses it"
    assert kernel.calls() == []


def test_leftover_overlay_namespace_is_deleted_even_if_its_vxlan_device_is_in_a_bridge(kernel):
    (kernel.folder / "1-a").touch()
    kernel.says(detail=LEFTOVER_LINK.replace("state DOWN", "master br0 state DOWN"))
    make_vxlan_removal(f"{DOCKER_NETNS_FOLDER}/1-a", with_namespace=True).run(make_context(kernel))
    assert kernel.calls() == REMOVAL_CALLS
    assert list(kernel.folder.iterdir()) == []


@pytest.mark.parametrize("why", ["container", "no-nsenter", "no-veth"])
def test_network_namespace_is_not_deleted_if_it_has_containers_or_cannot_be_inspected(kernel, why):
    (kernel.folder / "1-a").touch()
    if why == "container":
        kernel.says(veth="8: veth0@if7: <UP>\n")
    elif why == "no-nsenter":
        kernel.says(**{"no-nsenter": ""})
    else:
        (kernel.root / "veth").unlink()
    with pytest.raises(CommandFailed):
        make_vxlan_removal(f"{DOCKER_NETNS_FOLDER}/1-a", with_namespace=True).run(make_context(kernel))
    assert kernel.calls() == []
    assert [p.name for p in kernel.folder.iterdir()] == ["1-a"]
