"""The content of a Vagrant box, as data, for virtual machines with the kernel of their own suite.

Vagrant manages a machine through eth0, which uses DHCP, and configures the other interfaces itself.
"""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.errors import UsageError

from .recipe import PACKAGES, Recipe

LABEL = "overweave"
"""The label of the root file system."""

VAGRANT_PUBLIC_KEY = (
    "ssh-rsa "
    "AAAAB3NzaC1yc2EAAAABIwAAAQEA6NF8iallvQVp22WDkTkyrtvp9eWW6A8YVr+kz4TjGYe7gHzIw+ni"
    "NltGEFHzD8+v1I2YJ6oXevct1YeS0o9HZyN1Q9qgCgzUFtdOKLv6IedplqoPkcmF0aYet2PkEDo3MlTB"
    "ckFXPITAMzF8dJSIFo9D8HfdOV0IAdx4O7PtixWKn5y2hMNG0zQPyUecp4pzC6kivAIhyfHilFR61RGL"
    "+GPXQ2MWZWFYbAGjyiYJnAmCP3NOTd0jMZEnDkbUvxhMmBYSdETk1rRgm+R4LOzFUGaHqHDLKLX+FIPK"
    "cF96hrucXzcWyLbIbEgE98OHlnVYCzRdK8jlqm8tehUc9c9WhQ=="
)
"""Vagrant's insecure public key, keys/vagrant.pub in its source. Every Vagrant has the private half, and
replaces the key when a machine first boots."""

VM_PACKAGES = (
    *("linux-image-cloud-amd64", "initramfs-tools", "e2fsprogs", "udev", "netbase"),
    # Where the kernel has AppArmor, Docker needs this program to start containers.
    "apparmor",
)

GRUB_CONFIG = f"""\
set timeout=0
linux /vmlinuz root=LABEL={LABEL} ro net.ifnames=0 biosdevname=0 console=tty0 console=ttyS0,115200 quiet
initrd /initrd.img
boot
"""

ETH0_NETWORK_CONFIG = """\
[Match]
Name=eth0

[Network]
DHCP=ipv4

[DHCPv4]
ClientIdentifier=mac
UseDomains=yes
"""

# networkd must leave the engine's routes and rules alone.
FOREIGN_ROUTES_CONFIG = """\
[Network]
ManageForeignRoutes=no
"""

# One interface with a link is enough: Vagrant configures the others through it.
WAIT_ONLINE_DROP_IN = """\
[Service]
ExecStart=
ExecStart=/lib/systemd/systemd-networkd-wait-online --any --timeout=60
"""

# Created at the first boot, so that machines from one box have different keys. RSA keys take seconds without
# KVM.
HOST_KEYS_DROP_IN = """\
[Service]
ExecStartPre=
ExecStartPre=/bin/sh -c 'f=/etc/ssh/ssh_host_ed25519_key; [ -s $$f ] || ssh-keygen -q -N "" -t ed25519 -f $$f'
ExecStartPre=/usr/sbin/sshd -t
"""

SSHD_CONFIG = """\
HostKey /etc/ssh/ssh_host_ed25519_key
PasswordAuthentication no
UseDNS no
"""

CUSTOMIZE_SCRIPT = f"""\
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
useradd --create-home --shell /bin/bash --groups sudo,docker vagrant
install -d -m 700 -o vagrant -g vagrant /home/vagrant/.ssh
echo '{VAGRANT_PUBLIC_KEY} vagrant' > /home/vagrant/.ssh/authorized_keys
chown vagrant:vagrant /home/vagrant/.ssh/authorized_keys
chmod 600 /home/vagrant/.ssh/authorized_keys
systemctl enable systemd-networkd.service systemd-resolved.service ssh.service docker.service
for service in nftables consul etcd; do
    ! systemctl cat "$service" > /dev/null 2>&1 || systemctl disable "$service"
done
systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer
ln -sfn /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
echo {LABEL} > /etc/hostname
printf '127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n' > /etc/hosts
rm -f /etc/ssh/ssh_host_* /var/lib/dbus/machine-id
: > /etc/machine-id
rm -rf /usr/share/doc/* /usr/share/man/* /usr/share/locale/* /var/cache/apt/* /var/lib/apt/lists/*
"""

FILES: Mapping[str, tuple[int, str]] = {
    "/boot/grub/grub.cfg": (0o644, GRUB_CONFIG),
    "/etc/fstab": (0o644, f"LABEL={LABEL} / ext4 noatime 0 1\n"),
    "/etc/systemd/network/10-eth0.network": (0o644, ETH0_NETWORK_CONFIG),
    "/etc/systemd/networkd.conf.d/foreign.conf": (0o644, FOREIGN_ROUTES_CONFIG),
    "/etc/systemd/system/systemd-networkd-wait-online.service.d/any.conf": (0o644, WAIT_ONLINE_DROP_IN),
    "/etc/systemd/system/ssh.service.d/hostkeys.conf": (0o644, HOST_KEYS_DROP_IN),
    "/etc/ssh/sshd_config.d/vagrant.conf": (0o644, SSHD_CONFIG),
    "/etc/sudoers.d/vagrant": (0o440, "vagrant ALL=(ALL:ALL) NOPASSWD: ALL\n"),
}

# The programs of the best store that each Docker can use. Since bookworm the resolver is a separate package.
_EXTRA_PACKAGES: Mapping[str, tuple[str, ...]] = {
    "bullseye": ("consul",),
    "bookworm": ("systemd-resolved", "etcd-server", "etcd-client"),
    "trixie": ("systemd-resolved", "docker-cli", "wireguard-tools"),
}

BOX_RECIPES: Mapping[str, Recipe] = {
    suite: Recipe(suite, (*PACKAGES, *VM_PACKAGES, *more), CUSTOMIZE_SCRIPT, FILES)
    for suite, more in _EXTRA_PACKAGES.items()
}
"""The boxes that can be built, by Debian suite."""


def get_box_recipe(suite: str) -> Recipe:
    """Return the recipe of a Debian suite's box. Raises `UsageError` for a suite without one."""
    if suite not in BOX_RECIPES:
        raise UsageError(
            f"there is no box for the suite '{suite}'", hint=f"take one of {', '.join(BOX_RECIPES)}"
        )
    return BOX_RECIPES[suite]
