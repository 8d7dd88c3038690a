"""The tunnel on the kernel's WireGuard, with AppArmor's profile for `wg` enforced: one host is a virtual
machine. It needs Debian's qemu-system-x86."""

from __future__ import annotations

import shutil

import pytest
from tests.lab.bed import SLOT, bed_of, fresh
from tests.lab.virtual import QEMU, virtual_machine

from overweave.remote.facts.tunnel import FOLDER, UNIT

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(not shutil.which(QEMU), reason="needs qemu-system-x86"),
]
SECONDS = 1200
# Without a limit, because the kernel drops audit messages that come fast.
ENFORCE = "sysctl -q kernel.printk_ratelimit=0; apparmor_parser --replace /etc/apparmor.d/wg"
DENIALS = 'journalctl --sync; journalctl -b -o cat | grep \'apparmor="DENIED".*profile="wg"\' || :'


@pytest.fixture(scope="module")
def vm(tmp_path_factory):
    lab = fresh(f"v{SLOT}", hosts=1, subnet=f"10.94.{200 + SLOT}.0/24", engines=["28"])
    with bed_of(lab, tmp_path_factory.mktemp("apparmor")) as bed, virtual_machine(bed) as machine:
        machine.do(ENFORCE)
        assert "wg (enforce)" in machine.do("cat /sys/kernel/security/apparmor/profiles").splitlines()
        yield machine


def test_the_profile_denies_a_key_in_a_file(vm):
    vm.do(f"mkdir -p {FOLDER}; wg genkey | cat > {FOLDER}/private.key; ip link add trial type wireguard")
    try:
        result = vm.run(f"wg set trial private-key {FOLDER}/private.key")
    finally:
        vm.do("ip link delete trial; rm -r /etc/overweave")
    assert (result.status, result.output) == (1, "fopen: Permission denied")
    assert f'name="{FOLDER}/private.key"' in vm.do(DENIALS)


def test_preflight_finds_a_module_that_exists_and_does_not_load(vm):
    vm.do("modprobe -r wireguard; echo 'install wireguard /bin/false' > /etc/modprobe.d/forbid.conf")
    try:
        ran = vm.bed.fab("preflight", "--encrypt", seconds=SECONDS)
    finally:
        vm.do("rm /etc/modprobe.d/forbid.conf")
    assert ran.status == 4, ran
    assert "its kernel has WireGuard, and refuses to use it" in ran.out


def test_the_life_of_a_tunnel_has_no_denial(vm):
    denials, key = vm.do(DENIALS), "wg show overweave0 public-key"
    assert "2 of 2 directed pairs green" in vm.bed.deploy("--encrypt", seconds=SECONDS).ok().out
    assert " wireguard " in vm.do("ip -details -oneline link show overweave0")
    old = vm.do(key)
    vm.bed.fab("rotate-tunnel-keys", seconds=SECONDS).ok()
    new = vm.do(key)
    assert new != old
    assert vm.do(f"systemctl restart {UNIT}; {key}") == new
    vm.bed.fab("validate-overlay", seconds=SECONDS).ok()
    vm.bed.fab("destroy-overlay", "--yes", seconds=SECONDS).ok()
    assert not vm.run("ip link show overweave0").ok
    assert vm.do(DENIALS) == denials
