"""The content of a host's image, as data. A changed recipe has another key, and gets a new image."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen

SUDO_PASSWORD = "overweave-lab"  # noqa: S105 - of a throw-away host that only this machine can reach
"""The sudo password of the user ``pwops``."""

# pigz is optional, but engines load images faster with it, and hosts with Docker's own packages have it.
PACKAGES = (
    *("systemd", "systemd-sysv", "dbus", "openssh-server", "sudo", "docker.io", "pigz", "busybox-static"),
    *("iproute2", "iptables", "nftables", "iputils-ping", "curl", "ca-certificates"),
    *("procps", "kmod", "tcpdump", "ethtool", "python3"),
)

# Older suites have only the first Compose, in Python. Without rsync, they move data the slow way.
COMPOSE_PACKAGES = ("docker-cli", "docker-compose", "rsync")

# One suite is enough to test them.
FIREWALL_PACKAGES = ("ufw", "firewalld")

# Lab hosts need no console logins and no updates, and every unit costs boot time on every host.
MASKED_UNITS = (
    *("apt-daily.timer", "apt-daily-upgrade.timer", "e2scrub_all.timer", "e2scrub_reap.service"),
    *(
        "fstrim.timer",
        "logrotate.timer",
        "dpkg-db-backup.timer",
        "man-db.timer",
        "systemd-tmpfiles-clean.timer",
    ),
    *("getty.target", "getty@.service", "console-getty.service", "systemd-ask-password-wall.path"),
    *("systemd-logind.service", "systemd-resolved.service", "systemd-networkd.service"),
    *("systemd-udevd.service", "systemd-hwdb-update.service", "systemd-pstore.service"),
    *("ldconfig.service", "systemd-journal-catalog-update.service", "systemd-sysusers.service"),
    *("systemd-update-done.service", "systemd-update-utmp.service", "remote-fs.target"),
    *("dev-hugepages.mount", "sys-kernel-debug.mount", "sys-kernel-tracing.mount"),
    *("systemd-modules-load.service", "modprobe@.service"),
)

# systemd runs all of these whenever it reads its units, and here they find nothing.
MASKED_GENERATORS = (
    *("bless-boot", "cryptsetup", "debug", "fstab", "getty", "gpt-auto", "hibernate-resume", "rc-local"),
    *("run", "system-update", "sysv", "veritysetup"),
)

CGROUPS_UNIT = """\
[Unit]
Description=Make version 1 control groups writable, which containers need
DefaultDependencies=no
After=local-fs.target
Before=docker.service containerd.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/lib/lab-cgroups

[Install]
WantedBy=multi-user.target
"""

CGROUPS_SCRIPT = """\
#!/bin/sh
# With version 2 alone there is one file system, and it is writable already.
for controller in /sys/fs/cgroup/*/; do
    mountpoint -q "$controller" || continue
    mount -o remount,bind,rw "$controller" || exit 1
done
"""

SSHD_CONFIG = """\
HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/lab_authorized_keys
PasswordAuthentication no
PrintMotd no
"""

# A host has only Docker's firewall rules until a test starts one of these. etcd runs in a container.
CUSTOMIZE_SCRIPT = f"""\
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
for user in ops nosudo pwops; do
    useradd --create-home --shell /bin/bash "$user"
done
echo 'pwops:{SUDO_PASSWORD}' | chpasswd
usermod --append --groups sudo pwops
rm -f /etc/ssh/ssh_host_* /etc/resolv.conf /etc/hostname
: > /etc/resolv.conf
: > /etc/default/locale
: > /etc/machine-id
rm -f /var/lib/dbus/machine-id
ln -s /etc/machine-id /var/lib/dbus/machine-id
systemctl set-default multi-user.target
systemctl enable docker.service containerd.service ssh.service
for service in nftables ufw firewalld etcd; do
    [ ! -e "/lib/systemd/system/$service.service" ] || systemctl disable "$service"
done
systemctl mask {" ".join(MASKED_UNITS)}
mkdir -p /etc/systemd/system-generators
for name in {" ".join(MASKED_GENERATORS)}; do
    ln -s /dev/null "/etc/systemd/system-generators/systemd-$name-generator"
done
rm -f /etc/update-motd.d/*
ln -s ../lab-cgroups.service /etc/systemd/system/multi-user.target.wants/lab-cgroups.service
"""


@frozen
class Recipe:
    """The content of a lab host's image.

    - ``suite``: the Debian release.
    - ``packages``: the Debian packages to install.
    - ``customize``: a shell script that runs in the image.
    - ``files``: the files to write, as (mode, text) by their path in the image.
    - ``unified``: whether the image's systemd supports only version 2 of control groups.
    """

    suite: str
    packages: tuple[str, ...]
    customize: str
    files: Mapping[str, tuple[int, str]]
    unified: bool = False


_FILES: Mapping[str, tuple[int, str]] = {
    "/etc/systemd/system/lab-cgroups.service": (0o644, CGROUPS_UNIT),
    "/usr/local/lib/lab-cgroups": (0o755, CGROUPS_SCRIPT),
    "/etc/ssh/sshd_config.d/lab.conf": (0o644, SSHD_CONFIG),
    "/etc/sudoers.d/ops": (0o440, "ops ALL=(ALL:ALL) NOPASSWD: ALL\n"),
    "/etc/systemd/journald.conf.d/lab.conf": (0o644, "[Journal]\nSystemMaxUse=32M\n"),
}

RECIPES: Mapping[str, Recipe] = {
    # The client's package includes the server program, but no service that would start.
    "20.10-consul": Recipe(
        "bullseye", (*PACKAGES, *FIREWALL_PACKAGES, "consul", "redis-tools"), CUSTOMIZE_SCRIPT, _FILES
    ),
    "20.10-etcd": Recipe("bookworm", (*PACKAGES, "etcd-server", "etcd-client"), CUSTOMIZE_SCRIPT, _FILES),
    "26": Recipe("trixie", (*PACKAGES, *COMPOSE_PACKAGES), CUSTOMIZE_SCRIPT, _FILES, unified=True),
    # From a Debian that is not released yet, so its Docker version will change.
    "28": Recipe(
        "forky", (*PACKAGES, "docker.io=28.*", *COMPOSE_PACKAGES), CUSTOMIZE_SCRIPT, _FILES, unified=True
    ),
}
"""The kinds of lab hosts, by engine: its version, and the best store that it can use."""

DEFAULT_ENGINE = "20.10-consul"

FOLDER_ENGINE = "28"
"""The engine whose image lies below the programs of a folder."""


def is_engine_folder(engine: str) -> bool:
    """Return whether one of a lab's engines is a folder with Docker's programs, and not a name."""
    return engine.startswith("/")


def get_variant(engine: str) -> str:
    """Return the key in `RECIPES` for one of a lab's engines, which may be a folder."""
    return FOLDER_ENGINE if is_engine_folder(engine) else engine


def choose_store_kind(engines: Sequence[str]) -> str:
    """Return "consul" or "etcd": the cluster store that all these Docker variants can use, preferably Consul,
    or else one that some of them can use."""
    return "etcd" if "20.10-etcd" in engines and not {"26", "28"} & {*engines} else "consul"


def get_recipe(engine: str) -> Recipe:
    """Return the build instructions for the image of lab hosts with the Docker variant ``engine``. Raises
    `UsageError` for an unknown variant."""
    if engine not in RECIPES:
        raise UsageError(
            f"there is no engine '{engine}' for lab hosts",
            hint=f"choose from {', '.join(RECIPES)}, or name a folder with dockerd; "
            "separate several with commas",
        )
    return RECIPES[engine]
