"""What the profiles change on a host's disk, as layers. All programs are real, and from Debian's packages."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from overweave.core.errors import LabUnavailable

from . import engine_folders, image, layers, rsync_builds
from .layers import Layer
from .profiles import DISK_PROFILES, PROFILE_ENGINE


def _make_package_layer(name: str, packages: str) -> Layer:
    """Return the recipe for an overlayfs layer that installs these space-separated Debian packages."""
    return Layer(name, f"apt install --download-only {packages}", f"apt install {packages}\napt clean\n", {})


def _make_os_release_file(name: str, like: str, version: str) -> tuple[int, str]:
    """Return the mode and text of an /etc/os-release that imitates another distribution. ``like`` is its
    ID_LIKE."""
    return 0o644, (
        f'NAME="Stand-in for {name}"\nPRETTY_NAME="Stand-in for {name} {version}, made from Debian"\n'
        f'ID={name.lower()}-stand-in\nID_LIKE="{like}"\nVERSION_ID="{version}"\n'
    )


# A host that answers ssh has finished with its eth0.
AFTER_NETWORK_DROP_IN = (0o644, "[Unit]\nWants=network-online.target\nAfter=network-online.target\n")

# netplan would also wait for a name server, which the lab does not have.
WAIT_ONLINE_DROP_IN = (
    "[Service]\nExecStart=\nExecStart=/usr/lib/systemd/systemd-networkd-wait-online --interface=eth0\n"
)

UPGRADE_SECONDS = 15

UPGRADE_SCRIPT = f"""\
#!/usr/bin/python3
# On a new Ubuntu, unattended-upgrades holds apt's lock for minutes.
import fcntl, subprocess, time

with open("/var/lib/dpkg/lock-frontend", "w") as lock:
    fcntl.lockf(lock, fcntl.LOCK_EX)
    open("/var/lib/lab-upgraded", "w").close()
    subprocess.run(["systemd-notify", "--ready"], check=True)
    time.sleep({UPGRADE_SECONDS})
"""

UPGRADE_UNIT = """\
[Unit]
Description=Hold apt's lock at the first boot
ConditionPathExists=!/var/lib/lab-upgraded
Before=ssh.service

[Service]
Type=notify
NotifyAccess=all
ExecStart=/usr/local/lib/unattended-upgrade

[Install]
WantedBy=multi-user.target
"""

UBUNTU_PROGRAMS = _make_package_layer(
    "ubuntu-programs", "ufw netplan.io systemd-resolved sudo-rs rust-coreutils needrestart"
)

# Ubuntu, too, keeps GNU's cp, mv and rm.
UBUNTU_LAYER = Layer(
    "ubuntu",
    "",
    """\
systemctl unmask systemd-networkd.service systemd-resolved.service
systemctl enable systemd-networkd.service systemd-resolved.service ufw.service unattended-upgrades.service
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
ufw allow 22/tcp
sed -i 's/^ENABLED=.*/ENABLED=yes/' /etc/ufw/ufw.conf
chmod u+s /usr/lib/cargo/bin/sudo
ln -sf /usr/lib/cargo/bin/sudo /usr/bin/sudo
for program in /usr/lib/cargo/bin/coreutils/*; do
    name=${program##*/}
    case $name in cp | mv | rm) continue ;; esac
    if grep -qxF "/usr/bin/$name" /var/lib/dpkg/info/coreutils.list; then ln -sf "$program" /usr/bin; fi
done
""",
    {
        "/etc/os-release": _make_os_release_file("Ubuntu", "ubuntu debian", "26.04"),
        # Since 24.04, apt's hook restarts the units that use a replaced library, and does not ask.
        "/etc/needrestart/conf.d/lab.conf": (0o644, "$nrconf{restart} = 'a';\n"),
        "/etc/systemd/resolved.conf.d/lab.conf": (
            0o644,
            "[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n",
        ),
        "/etc/systemd/system/ssh.service.d/lab.conf": AFTER_NETWORK_DROP_IN,
        "/etc/systemd/system/systemd-networkd-wait-online.service.d/lab.conf": (0o644, WAIT_ONLINE_DROP_IN),
        # It would tell udev, which a lab host does not have.
        "/etc/systemd/system/netplan-configure.service.d/lab.conf": (0o644, "[Service]\nExecStartPost=\n"),
        "/etc/systemd/system/unattended-upgrades.service": (0o644, UPGRADE_UNIT),
        "/usr/local/lib/unattended-upgrade": (0o755, UPGRADE_SCRIPT),
    },
)

# The packages are packed again, so that a host unpacks them in a second. Ubuntu's docker.io has the client.
FRESH_LAYER = Layer(
    "fresh",
    f"""\
gone=$(apt --simulate purge --autoremove docker.io docker-cli docker-compose | awk '/^Purg/ {{ print $2 }}')
echo $gone > /run/gone
apt install --reinstall --download-only 'docker.io={PROFILE_ENGINE}.*' \
$(echo "$gone" | grep -vx docker-compose)
""",
    engine_folders.INDEX_PACKAGE
    + """\
dpkg --purge $(cat /run/gone)
groupdel docker
find /etc/systemd/system -xtype l -delete
rm -rf /etc/docker /etc/containerd
mkdir -p /srv/engine
cd /srv/engine
for archive in $mirror/archives/*.deb; do
    package=$(dpkg-deb --field "$archive" Package)
    dpkg-deb --raw-extract "$archive" "/tmp/$package"
    if [ "$package" = docker.io ] && [ -x /usr/sbin/netplan ]; then
        sed -i 's/^Depends: /&docker-cli, /' "/tmp/$package/DEBIAN/control"
    fi
    dpkg-deb -Zzstd -z1 --build "/tmp/$package" "$package.deb"
    rm -r "/tmp/$package" "$archive"
    index_package "$package.deb"
done
echo 'deb [trusted=yes lang=none] file:/srv/engine ./' > /etc/apt/sources.list.d/engine.list
""",
    {},
)

RHEL_PROGRAMS = _make_package_layer("rhel-programs", "firewalld network-manager dnf rpm createrepo-c gawk")

DEB_TO_RPM_SCRIPT = """\
#!/bin/sh
# Makes an rpm of the files of Debian's packages. Arguments: its name, what it requires, the packages.
set -eu
name=$1 requires=$2 tree=/tmp/$1
shift 2
for package; do dpkg-deb --extract "$package" "$tree"; done
rm -rf "$tree/usr/share" "$tree/etc/init.d"
units=$(find "$tree" -name '*.service' ! -name '*@*' -printf '%f ' -o -name '*.socket' -printf '%f ')
{
    echo "Name: $name"
    echo "Version: $(dpkg-deb --field "$1" Version | grep -o '^[0-9.]*[0-9]')"
    printf '%s\\n' 'Release: 1' 'Summary: The programs of Debian' 'License: various' 'AutoReqProv: no'
    [ -z "$requires" ] || echo "Requires: $requires"
    printf '%s\\n' %description 'The programs of Debian.' %install "cp -al $tree/. %{buildroot}"
    if [ "$units" ]; then
        # No rpm provides a shell.
        printf '%s\\n' '%post -p <lua>' 'os.execute("systemd-sysusers; systemctl daemon-reload")'
        printf '%s\\n' '%preun -p <lua>' "os.execute('systemctl disable --now $units')"
    fi
    echo %files
    find "$tree" ! -type d -printf '"/%P"\\n'
} > "$tree.spec"
rpmbuild --quiet -bb --define '_topdir /tmp/rpm' --define '_rpmdir /tmp/rpms' \\
    --define '_build_id_links none' --define '__os_install_post %{nil}' --define 'debug_package %{nil}' \\
    --define '_binary_payload w1.zstdio' "$tree.spec"
rm -r "$tree"
"""

# udev would keep NetworkManager off the cables of containers, but a lab host has none.
NETWORK_MANAGER_CONFIG = """\
[main]
plugins=keyfile
no-auto-default=*

[device]
keep-configuration=no

[keyfile]
unmanaged-devices=driver:veth,except:interface-name:eth0
"""

# As on RHEL, Docker's packages neither enable nor start the engine.
RHEL_LAYER = Layer(
    "rhel",
    "(cd /tmp && apt download wireguard-tools wireguard-go)",
    """\
publish() {
    mv /tmp/rpms "/srv/$1"
    createrepo_c --quiet "/srv/$1"
    printf '%s\\n' "[$1]" "name=$1" "baseurl=file:///srv/$1" gpgcheck=0 > "/etc/yum.repos.d/$1.repo"
}
mkdir -p /etc/yum.repos.d
rpm --initdb
wrap-debs wireguard-tools '' /tmp/wireguard-tools_*.deb
wrap-debs wireguard-go '' /tmp/wireguard-go_*.deb
publish base
if [ -d /srv/engine ]; then
    cd /srv/engine
    wrap-debs docker-ce 'docker-ce-cli containerd.io' docker.io.deb
    wrap-debs docker-ce-cli '' docker-cli.deb
    rm docker.io.deb docker-cli.deb
    wrap-debs containerd.io '' containerd.deb *.deb
    publish docker-ce
    cd /
fi
# As on RHEL. Debian's unit counts as started at once, and an engine that starts before it never uses it.
mkdir -p /usr/lib/systemd/system/firewalld.service.d
{ echo [Service]; echo Type=dbus; echo BusName=org.fedoraproject.FirewallD1; } \\
    > /usr/lib/systemd/system/firewalld.service.d/ready.conf
systemctl enable firewalld.service NetworkManager.service
systemctl disable ssh.service
mv /usr/lib/systemd/system/ssh.service /usr/lib/systemd/system/sshd.service
sed -i '/^Alias=/d' /usr/lib/systemd/system/sshd.service
systemctl enable sshd.service
sed -i 's,secure_path=.*,secure_path = /sbin:/bin:/usr/sbin:/usr/bin,' /etc/sudoers
ln -sf bash /usr/bin/sh
rm -rf /srv/engine /usr/local/bin/wrap-debs /etc/debian_version /etc/apt
rm -f /usr/bin/apt /usr/bin/apt-* /usr/bin/dpkg* /usr/sbin/dpkg* /usr/bin/perl* /usr/bin/busybox
""",
    {
        "/etc/os-release": _make_os_release_file("RHEL", "rhel centos fedora", "9"),
        "/etc/NetworkManager/conf.d/lab.conf": (0o644, NETWORK_MANAGER_CONFIG),
        "/etc/dnf/vars/releasever": (0o644, "9\n"),
        # Debian's rpm would keep its database in the user's home.
        "/etc/rpm/macros": (0o644, "%_dbpath /var/lib/rpm\n"),
        "/etc/systemd/system/sshd.service.d/lab.conf": AFTER_NETWORK_DROP_IN,
        "/usr/local/bin/wrap-debs": (0o755, DEB_TO_RPM_SCRIPT),
    },
)

RSYNC_VERSIONS = {"ubuntu": ("3.2.7", "3.2.3"), "rhel": ("3.2.3", "3.2.7")}
"""The version that each system has, and its substitute once the mirrors have dropped it."""

# Of the libraries that came with it, only an older OpenSSL is missing.
INSTALL_RSYNC = "dpkg --install $(find /run/archives -name 'rsync_*' -o -name 'libssl1*')\n"


def ensure_profile_layers(
    host_profiles: frozenset[str], progress: Callable[[str], None], programs: Path | None = None
) -> list[Path]:
    """Return the overlayfs layers that make a lab host imitate another system, such as Ubuntu or RHEL, the
    topmost first. Builds the layers that are not cached.

    ``programs`` is the cache's copy of a folder with Docker's programs, which become one of the layers.
    """
    if not (host_profiles & DISK_PROFILES or programs):
        return []
    # Debian's tools build the layers, so those that replace them come last.
    needed = [FRESH_LAYER] if "fresh" in host_profiles else []
    if programs:
        needed.append(engine_folders.make_layer(programs, fresh="fresh" in host_profiles))
    for system, packages, settings in (
        ("ubuntu", UBUNTU_PROGRAMS, UBUNTU_LAYER),
        ("rhel", RHEL_PROGRAMS, RHEL_LAYER),
    ):
        if system in host_profiles:
            needed = [packages, _make_rsync_layer(system, progress), *needed, settings]
    return layers.ensure_layers(image.ensure_engine_image(PROFILE_ENGINE, progress).rootfs, needed, progress)


def _make_rsync_layer(system: str, progress: Callable[[str], None]) -> Layer:
    """Return the recipe for a layer with a system's old rsync. Raises `LabUnavailable` if Debian has none."""
    usual, substitute = RSYNC_VERSIONS[system]
    try:
        build = rsync_builds.ensure_build(usual, progress)
    except LabUnavailable as error:
        progress(f"{error.message}; trying {substitute} for the profile {system}")
        build = rsync_builds.ensure_build(substitute, progress)
    return Layer(f"{system}-rsync", "", INSTALL_RSYNC, {}, str(build.archives))
