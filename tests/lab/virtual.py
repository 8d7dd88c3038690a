"""A virtual machine beside the hosts of a lab, for what their shared kernel lacks: AppArmor and WireGuard.

It runs Debian unstable, whose AppArmor has the profiles of Ubuntu 25.04 and later. The processor is emulated,
because /dev/kvm may exist and still run no guest.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.lab.bed import Bed

from overweave.core.command import CommandResult
from overweave.lab import image, network
from overweave.lab.box_recipe import VM_PACKAGES
from overweave.lab.recipe import MASKED_GENERATORS, MASKED_UNITS, PACKAGES, Recipe
from overweave.lab.shell import must, run
from overweave.lab.waiting import wait_for

NAME, QEMU = "vm", "qemu-system-x86_64"
VM_TIMEOUT_SECONDS = 1500
CUSTOMIZE = """\
systemctl enable systemd-networkd.service ssh.service docker.service
systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer
"""
UNSTABLE = Recipe("sid", (*PACKAGES, *VM_PACKAGES, "docker-cli", "wireguard-tools"), CUSTOMIZE, {})
# An emulated processor takes minutes for these. A test loads the profiles and starts the engine by itself.
NOT_STARTED = ("apparmor.service", "serial-getty@.service", "systemd-udev-trigger.service", *MASKED_UNITS)
DISABLED_UNITS = ("docker.service", "containerd.service")
TAP_BRIDGE_COMMANDS = """\
address flush dev eth0
link add switch up type bridge
tuntap add tap0 mode tap
link set eth0 master switch
link set tap0 master switch up
"""


@dataclass(frozen=True)
class VirtualMachine:
    bed: Bed
    address: str

    def run(self, script: str) -> CommandResult:
        lab = self.bed.lab
        login = (
            "-F",
            "none",
            "-i",
            str(lab.key),
            f"-oUserKnownHostsFile={lab.known_hosts}",
            "-oBatchMode=yes",
        )
        return run(
            "ssh", *login, f"root@{self.address}", "sh -e", stdin=script.encode(), timeout=VM_TIMEOUT_SECONDS
        )

    def do(self, script: str) -> str:
        result = self.run(script)
        assert result.ok, f"{script}: {result.output}"
        return result.stdout


@contextmanager
def virtual_machine(bed: Bed) -> Iterator[VirtualMachine]:
    """Run a virtual machine during the block, as the last host of the bed's inventory. It has no route out of
    the lab."""
    spec, root, disk = bed.lab.spec, image.ensure_recipe_image(UNSTABLE, str).rootfs, bed.folder / "disk"
    number = spec.count + 1
    machine, space = VirtualMachine(bed, str(spec.address(number))), spec.get_host_namespace(number)
    with ExitStack() as stack:
        stack.callback(disk.unlink, missing_ok=True)
        files = {
            "/root/.ssh/authorized_keys": bed.lab.key.with_suffix(".pub").read_text(),
            "/etc/hostname": NAME,
            "/etc/hosts": f"127.0.0.1 localhost\n{machine.address} {NAME}\n",
            "/etc/resolv.conf": "",
        }
        _write_disk(disk, root, files)
        stack.callback(network.remove_host_network, spec, number)
        network.create_host_network(spec, number)
        must("ip", "-netns", space, "-batch", "-", stdin=TAP_BRIDGE_COMMANDS.encode())
        qemu = subprocess.Popen(
            (
                # With a share of a busy core, it would miss the product's time limits.
                *("chrt", "--rr", "1"),
                *("setpriv", "--pdeathsig", "KILL", "nsenter", f"--net=/run/netns/{space}", QEMU),
                *("-nodefaults", "-accel", "tcg,tb-size=512", "-m", "1024", "-display", "none"),
                *("-serial", f"file:{bed.folder}/console", "-device", "virtio-rng-pci"),
                *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"),
                *("-nic", "tap,ifname=tap0,script=no,downscript=no,model=virtio-net-pci"),
                *("-kernel", root / "vmlinuz", "-initrd", root / "initrd.img", "-append"),
                f"root=/dev/vda rw net.ifnames=0 ip={machine.address}:::{spec.network.netmask}::eth0:off "
                f"console=ttyS0 mitigations=off quiet systemd.default_timeout_start_sec={VM_TIMEOUT_SECONDS}",
            )
        )
        stack.callback(qemu.wait)
        stack.callback(qemu.kill)
        with bed.lab.known_hosts.open("a") as known:
            known.write(f"{machine.address} {(root / 'etc/ssh/ssh_host_ed25519_key.pub').read_text()}")
        wanted = bed.wanted()
        bed.write(
            bed.inventory.name, wanted | {"hosts": wanted["hosts"] | {NAME: {"address": machine.address}}}
        )

        def is_up() -> bool:
            assert qemu.poll() is None, "QEMU has ended"
            return machine.run("true").ok

        wait_for(is_up, VM_TIMEOUT_SECONDS, "ssh to the virtual machine")
        yield machine


def _write_disk(disk: Path, root: Path, files: dict[str, str]) -> None:
    must("mke2fs", "-q", "-t", "ext4", "-d", str(root), str(disk), "4G", timeout=600)
    commands = [f"rm /etc/systemd/system/multi-user.target.wants/{unit}" for unit in DISABLED_UNITS]
    commands += ["cd /etc/systemd/system", *(f"symlink {unit} /dev/null" for unit in NOT_STARTED)]
    commands += ["cd /etc/systemd", "mkdir system-generators", "cd system-generators"]
    commands += [f"symlink systemd-{name}-generator /dev/null" for name in (*MASKED_GENERATORS, "ssh")]
    for path, content in files.items():
        text = disk.with_name(Path(path).name)
        text.write_text(content)
        commands += [f"cd {Path(path).parent}", f"rm {text.name}", f"write {text} {text.name}"]
    must("debugfs", "-w", "-f", "-", str(disk), stdin="\n".join(commands).encode())
