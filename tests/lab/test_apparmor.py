"""The tunnel on the kernel's WireGuard, with AppArmor's profile for `wg` enforced: one host is a virtual
machine. It needs Debian's qemu-system-x86."""

from __future__ import annotations

import shlex
from ipaddress import IPv4Interface

import pytest
from tests.lab.bed import open_bed
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.virtual import APPARMOR, boot_virtual_machines

from overweave.core.render import read_bundled_script
from overweave.network.tunnel.phases import render_tunnel_files
from overweave.remote.facts.installed.tunnel import FOLDER, UNIT, question
from overweave.remote.facts.installed.tunnel_files import InterfaceConfig, PeerEntry

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]
TIMEOUT_SECONDS = 1200
# Without a limit, because the kernel drops audit messages that come fast.
ENFORCE = "sysctl -q kernel.printk_ratelimit=0; apparmor_parser --replace /etc/apparmor.d/wg"
DENIALS = 'journalctl --sync; journalctl -b -o cat | grep \'apparmor="DENIED".*profile="wg"\' || :'
# The peer is a second interface, whose socket stays in the machine's own namespace.
TUNNEL_LIFECYCLE_SCRIPT = """\
cd {folder}
there() {{ ip netns exec peer "$@"; }}
passes() {{ ping -c 1 -w 120 10.9.0.2; }}
systemctl start {unit} || {{ journalctl -u {unit}; exit 1; }}
ip netns add peer
ip link add peer0 type wireguard
ip link set peer0 netns peer
wg genkey | there wg set peer0 listen-port 51821 private-key /dev/stdin
ours=$(wg show overweave0 public-key) theirs=$(there wg show peer0 public-key)
there wg set peer0 peer "$ours" allowed-ips 10.9.0.1/32
there ip address add 10.9.0.2/24 dev peer0
there ip link set peer0 up
echo "{peer}" | sh tunnel.sh meet
test -z "$(sh tunnel.sh call 120)"
passes
{facts}

new=$(sh key.sh . make)
there wg set peer0 peer "$ours" remove peer "$new" allowed-ips 10.9.0.1/32 endpoint 127.0.0.1:51820
sh key.sh . use
test "$(wg show overweave0 public-key)" = "$new"
passes

secret=$(wg genkey)
next=$(echo "$secret" | wg pubkey)
sh key.sh . expect "$theirs" "$next"
echo "$secret" | there wg set peer0 private-key /dev/stdin peer "$new" persistent-keepalive 25
sh key.sh . keep "$theirs" "$next"
passes
"""


@pytest.fixture(scope="module")
def vm(tmp_path_factory):
    lab = create_fresh_lab(f"v{SLOT}", hosts=1, subnet=f"10.94.{200 + SLOT}.0/24", engines=["28"])
    folder = tmp_path_factory.mktemp("apparmor")
    with open_bed(lab, folder) as bed, boot_virtual_machines(bed, APPARMOR) as (machine,):
        machine.do(ENFORCE)
        assert "wg (enforce)" in machine.do("cat /sys/kernel/security/apparmor/profiles").splitlines()
        yield machine


def test_apparmor_profile_denies_wg_reading_key_file(vm):
    vm.do(f"mkdir -p {FOLDER}; wg genkey | cat > {FOLDER}/private.key; ip link add trial type wireguard")
    try:
        result = vm.run(f"wg set trial private-key {FOLDER}/private.key")
    finally:
        vm.do("ip link delete trial; rm -r /etc/overweave")
    assert (result.status, result.output) == (1, "fopen: Permission denied")
    assert f'name="{FOLDER}/private.key"' in vm.do(DENIALS)


def test_tunnel_scripts_cause_no_apparmor_denial(vm):
    """Without an engine and the product's time limits, so that it also runs on a busy machine."""
    files = render_tunnel_files(InterfaceConfig(51820, IPv4Interface("10.9.0.1/24"), 1420))
    files[f"{FOLDER}/key.sh"] = read_bundled_script("remote/steps/tunnel-key.sh")
    write = "".join(f"printf %s {shlex.quote(text)} > {path}\n" for path, text in files.items())
    peer = PeerEntry("peer", "127.0.0.1:51821", ("10.9.0.2",), True, "$theirs").text()
    facts = "\n".join(query.to_shell_line() for query in question.queries if "wg " in query.to_shell_line())
    denials = vm.do(DENIALS)
    try:
        printed = vm.do(
            f"mkdir -p {FOLDER}\n{write}"
            + TUNNEL_LIFECYCLE_SCRIPT.format(folder=FOLDER, unit=UNIT, peer=peer, facts=facts)
        )
    finally:
        vm.do(
            "ip netns delete peer || :; "
            f"sh -c {shlex.quote(read_bundled_script('remote/steps/tunnel-remove.sh'))} sh {UNIT} {FOLDER}"
        )
    assert printed.count(" 1 received") == 3, printed
    assert "\t10.9.0.2/32\t" in printed
    assert not vm.run("ip link show overweave0").ok
    assert vm.do(DENIALS) == denials


def test_preflight_refuses_unloadable_wireguard_module(vm):
    vm.do("systemctl start docker")
    vm.do("modprobe -r wireguard; echo 'install wireguard /bin/false' > /etc/modprobe.d/forbid.conf")
    try:
        ran = vm.bed.fab("preflight", "--encrypt", seconds=TIMEOUT_SECONDS)
    finally:
        vm.do("rm /etc/modprobe.d/forbid.conf")
    assert ran.status == 4, ran
    assert "its kernel has WireGuard, and refuses to use it" in ran.out


def test_tunnel_deploy_rotate_and_destroy_cause_no_apparmor_denial(vm):
    vm.do("systemctl start docker")
    denials, key = vm.do(DENIALS), "wg show overweave0 public-key"
    assert "2 of 2 directed pairs green" in vm.bed.deploy("--encrypt", seconds=TIMEOUT_SECONDS).ok().out
    assert " wireguard " in vm.do("ip -details -oneline link show overweave0")
    old = vm.do(key)
    vm.bed.fab("rotate-tunnel-keys", seconds=TIMEOUT_SECONDS).ok()
    new = vm.do(key)
    assert new != old
    assert vm.do(f"systemctl restart {UNIT}; {key}") == new
    vm.bed.fab("validate-overlay", seconds=TIMEOUT_SECONDS).ok()
    vm.bed.fab("destroy-overlay", "--yes", seconds=TIMEOUT_SECONDS).ok()
    assert not vm.run("ip link show overweave0").ok
    assert vm.do(DENIALS) == denials
