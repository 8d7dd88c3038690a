"""What Docker needs in order to start and stop containers, and how to find what a host lacks of it.

An engine without containerd or runc stays active and lists its containers, so its own answers show nothing.
"""

from __future__ import annotations

from shlex import quote
from typing import NamedTuple

from .docker_insides import CONTAINERD_SOCKET, DATA_ROOT, OWN_CONTAINERD_FOLDER

CHECK = "engine.needs"
STOPPED, FAILING, HANGING, MASKED = "stopped", "failing", "hanging", "masked"
PROGRAM, SOCKET, READ_ONLY, NO_INODES = "program", "socket", "read-only", "no-inodes"
CONTAINERD_UNIT = "containerd.service"
WITH_CALL, WITH_DISK = "call", "disk"
"""The script's options: to call containerd, which takes longer than all the rest, and to look at the disk."""

_PLACES = f"system={CONTAINERD_SOCKET} inner={OWN_CONTAINERD_FOLDER} root={DATA_ROOT}"
_LOOK = r"""
case $overweave_unit in *LoadState=loaded*) ;; *) exit 0 ;; esac
set -f
options=" $* "
lacks() { printf '%s\n' "$@"; exit 0; }
is_masked() { [ "/etc/systemd/system/$1" -ef /dev/null ] || [ "/run/systemd/system/$1" -ef /dev/null ]; }
is_bound() { grep -qs " 00010000 .* \(/var\)\?${1#/var}\$" /proc/net/unix; }
require_unmasked() { # UNIT, and a pattern for the line by which docker.service needs it
  is_masked "$1" && ! systemctl -q is-active "$1" &&
    systemctl --no-pager cat docker.service | grep -Eq "^$2" && lacks masked "$1"
}
require_program() {
  PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin command -v "$1" > /dev/null && return
  # Older engines have other programs.
  case $(dockerd -v) in 'Docker version 1'[0-9.]*) return ;; esac
  for process in $(systemctl show -p MainPID --value docker.service containerd.service); do
    [ "$process" != 0 ] || continue
    own=$(tr '\0' '\n' < "/proc/$process/cmdline" | head -n 1)
    # The monitor may not read a process's environment.
    path=$({ cat "/proc/$process/environ" || systemctl show -p Environment --value docker containerd; } |
      tr '\0 ' '\n\n' | sed -n 's/^PATH=//p' | tr '\n' :)
    PATH=$path${own%/*} command -v "$1" > /dev/null && return
  done 2> /dev/null
  lacks program "$1" 'is missing' "$(install_again "$1" "$2")"
}
install_again() { # PROGRAM PACKAGE: prints the command
  if command -v dpkg-query > /dev/null; then
    owner=$(dpkg-query -S "*bin/$1" | sed -n '/^diversion/!{s/:.*//p; q; }')
    echo "apt-get install -y --reinstall ${owner:-$2}"
  elif command -v dnf > /dev/null; then
    for file in "/usr/bin/$1" "/usr/sbin/$1"; do
      owner=$(rpm -qf --qf '%{NAME}' "$file") && echo "dnf reinstall -y $owner" && return
    done
    echo "dnf install -y /usr/bin/$1"
  fi 2> /dev/null
}
if [ "${pid:-0}" = 0 ]; then
  require_unmasked containerd.service '(Requires=.*containerd|BindsTo=.*containerd|ExecStart=.*--containerd)'
  require_unmasked docker.socket Requires=.*docker.socket
  exit 0
fi
address= runtime=runc key= is_unread=
for word in $(cat /etc/docker/daemon.json "/proc/$pid/cmdline" 2> /dev/null | tr '\0=":,' '     '); do
  case ${key#--}=$word in
  containerd=/*) address=$word ;;
  data-root=/*) root=$word ;;
  config-file=/etc/docker/daemon.json) ;;
  config-file=*) is_unread=1 runtime= ;;
  default-runtime=*) runtime=$word ;;
  esac
  key=$word
done
case $overweave_unit in *ActiveState=active*) is_up=1 ;; *) is_up= ;; esac
# Without that flag, an engine that finds no containerd at its start runs and restarts one of its own.
has_own_containerd() {
  [ -e $inner/containerd.pid ] ||
    { ! is_bound $system && (set +f; grep -qs "^[0-9]* ([a-z-]*containe[a-z]*) . $pid " /proc/[0-9]*/stat); }
}
if is_bound $inner/containerd.sock && [ ! -e $inner/containerd.pid ]; then
  address= # It has containerd inside, and then ignores the flag.
else
  [ "$address$is_unread" ] || [ ! "$is_up" ] || has_own_containerd || address=$system
fi
if [ "$address" ] && ! is_bound "$address" && ! timeout 1 ctr -a "$address" version > /dev/null 2>&1; then
  [ "${address#/var}" = $system ] || lacks stopped "$address"
  require_program containerd containerd
  ! is_masked containerd.service || lacks masked containerd.service
  case $(systemctl show -p ActiveState --value containerd.service) in
  inactive | deactivating) lacks stopped containerd.service ;;
  active) lacks hanging containerd.service ;;
  esac
  said=$(journalctl -b -u containerd -o cat -n 40 | grep '^containerd: ' | tail -n 1)
  lacks failing containerd.service "$said"
fi
[ "$is_up" ] || exit 0
[ -S /var/run/docker.sock ] || ! is_bound /run/docker.sock ||
  lacks socket /run/docker.sock "$([ ! -d /run/docker.sock ] || echo folder)"
if [ "$runtime" = runc ]; then
  require_program containerd-shim-runc-v2 containerd
  require_program runc runc
  # As after an upgrade that has left it with an older libseccomp.
  said=$(runc --version 2>&1) || ! command -v runc > /dev/null ||
    lacks program runc "does not run: $(echo $said)" "$(install_again runc runc)"
fi
case $options in *' call '*)
  [ ! "$address" ] || timeout 8 ctr -a "$address" version > /dev/null 2>&1 || [ $? != 124 ] ||
    lacks hanging "$([ "${address#/var}" = $system ] && echo containerd.service || echo "$address")"
esac
case $options in *' disk '*)
  [ -d "$root" ] || exit 0
  [ -w "$root" ] || lacks read-only "$root"
  # Some file systems count no inodes.
  case $(stat -f -c '%c %d' "$root") in [1-9]*' 0') lacks no-inodes "$root" ;; esac
esac
"""
SCRIPT = _PLACES + _LOOK
"""Prints the fields of the first `EngineLack`, one in a line. It needs dockerd's ``$pid``, and in
``$overweave_unit`` the LoadState and ActiveState of docker.service, as `systemctl show` prints them."""


class EngineLack(NamedTuple):
    """Something that a host's engine needs and does not have.

    - ``subject``: the unit, program or path.
    - ``detail``: what is wrong with a program, or the last words of a unit.
    - ``command``: the one that installs a program.
    """

    kind: str
    subject: str
    detail: str = ""
    command: str = ""

    @property
    def is_of_disk(self) -> bool:
        """Whether it is about the data root. Containers can then still be stopped and moved away."""
        return self.kind in (READ_ONLY, NO_INODES)

    @property
    def is_of_containerd(self) -> bool:
        """Whether containerd is away, for which the engine may wait without end."""
        return self.kind in (STOPPED, FAILING, HANGING, MASKED) or self.subject == "containerd"

    @property
    def problem(self) -> str:
        containerd = "containerd" if self.subject == CONTAINERD_UNIT else f"containerd at {self.subject}"
        return {
            STOPPED: f"{containerd} does not run",
            FAILING: f"{containerd} does not start" + (f": `{self.detail}`" if self.detail else ""),
            HANGING: f"{containerd} does not answer",
            MASKED: f"{self.subject} is masked, and does not run",
            PROGRAM: f"{self.subject} {self.detail}",
            SOCKET: f"the engine runs, but its socket {self.subject} was deleted",
            READ_ONLY: f"Docker's data root {self.subject} is read-only",
            NO_INODES: f"the disk of Docker's data root {self.subject} can take no more files",
        }[self.kind]

    @property
    def impact(self) -> str:
        return f"no container can {'start' if self.is_of_disk else 'start or stop'} there; what runs goes on"

    @property
    def fix(self) -> str:
        unit = self.subject.replace(".service", "")
        if self.kind == READ_ONLY:
            return advise_on_read_only_disk(self.subject)
        if self.kind == NO_INODES:
            return advise_on_full_disk(self.subject, lacks_inodes=True)
        if self.kind == PROGRAM:
            library = "; if that does not help, upgrade libseccomp" * ("seccomp" in self.detail)
            return f"`{self.command}` there{library}" if self.command else "install it again there"
        if self.kind == SOCKET:
            removal = f"rmdir {self.subject}; " if self.detail else ""
            commands = f"systemctl stop docker.socket docker; {removal}systemctl start docker"
            return f"`{commands}` there, which restarts its containers"
        if self.kind == MASKED:
            return f"`systemctl unmask {unit} && systemctl start {unit} docker` there"
        if self.subject != CONTAINERD_UNIT:
            return "start the service that listens there anew"
        if self.kind == FAILING:
            return "correct what `journalctl -u containerd` names there, then `systemctl restart containerd`"
        return f"`systemctl {'start' if self.kind == STOPPED else 'restart'} containerd` there"


def parse_engine_lack(output: str) -> EngineLack | None:
    """Parse what `SCRIPT` has printed; None if the engine has all that it needs."""
    fields = ["".join(filter(str.isprintable, line[:300])) for line in output.splitlines()[:4]]
    kinds = (STOPPED, FAILING, HANGING, MASKED, PROGRAM, SOCKET, READ_ONLY, NO_INODES)
    return EngineLack(*fields) if fields[1:] and fields[0] in kinds else None


def advise_on_read_only_disk(path: str) -> str:
    return (
        f"look for errors of the disk in dmesg, then `mount -o remount,rw $(stat -c %m {quote(path)})` there"
    )


def advise_on_full_disk(path: str, *, lacks_inodes: bool) -> str:
    command = f"du -xh {'--inodes' if lacks_inodes else '-a'} $(stat -c %m {quote(path)}) | sort -h | tail"
    return f"make room: `{command}` there shows what fills it"
