"""Steps on an overlay's namespace: its FDB and neighbour entries, and leftover devices."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Self

from overweave.core.command import change_script
from overweave.core.frozen import frozen
from overweave.remote.facts.net.namespaces import get_namespace_path
from overweave.remote.facts.net.overlay_namespaces import FIND_OVERLAYS_SCRIPT

from .base import Repair, abbreviate_names
from .context import StepContext
from .remedy import Phase, Remedy

REPAIR_FDB_SCRIPT = """\
in=$1 device=$2
[ -e "$in" ] || exit 0
inside() { nsenter --net="$in" "$@" < /dev/null; }
unless_gone() { inside "$@" 2> /dev/null || true; }
# The device answers ARP from its entries, so containers have learned the wrong MAC, and keep it for a while.
forget_in_containers() { # ADDRESS MAC
  for space in $(list_mounted_namespaces); do
    case $(nsenter --net="$space" ip neigh show to "$1" 2> /dev/null) in
      *" lladdr $2 "*) nsenter --net="$space" ip neigh flush to "$1" ;;
    esac
  done < /dev/null
}
former=" $(inside ip neigh show dev "$device" | tr '\\n' ' ')"
while IFS= read -r what && IFS= read -r address && IFS= read -r mac && IFS= read -r vtep; do
  case $what in
    write)
      inside bridge fdb replace "$mac" dev "$device" dst "$vtep" self permanent || exit
      inside ip neigh replace "$address" lladdr "$mac" dev "$device" nud permanent || exit
      case $former in
        *" $address lladdr $mac "*) ;;
        *" $address lladdr "*)
          wrong=${former#*" $address lladdr "}
          forget_in_containers "$address" "${wrong%% *}" || true ;;
      esac ;;
    neighbour) unless_gone ip neigh del "$address" dev "$device" ;;
    *) unless_gone bridge fdb del "$mac" dev "$device" dst "$vtep" self ;;
  esac
done
"""
"""Writes entries as the engine does (``ip neigh``, ``bridge fdb show`` on 20.10.5). The engine removes those
that it knows of by itself, and overwrites the others when a container joins (measured)."""
REMOVE_VXLAN_SCRIPT = """\
in=$1 device=$2 vni=$3
inside() { if [ "$in" ]; then nsenter --net="$in" "$@"; else "$@"; fi; }
[ -z "$in" ] || [ -e "$in" ] || exit 0
if [ "$4" ]; then
  links=$(inside ip -o link show type veth) || exit 1
  if [ "$links" ]; then
    echo "a container has joined there"
    exit 1
  fi
fi
if [ "$device" ]; then
  inside ip -o link show type vxlan > /dev/null || exit 1
  link=$(inside ip -o -d link show dev "$device" 2> /dev/null) || link=
  case $link in
    *"vxlan id $vni "*)
      if [ -z "$4" ]; then
        addresses=$(inside ip -o addr show dev "$device" scope global) || exit 1
        case "$link$addresses" in
          *" master "* | *" inet "* | *" inet6 "*)
            echo "it has an address or a bridge now, so somebody uses it"
            exit 1 ;;
        esac
      fi
      inside ip link del dev "$device" || exit ;;
  esac
fi
[ -z "$4" ] || { umount "$in" 2> /dev/null; rm -f "$in"; }
"""


@frozen
class FdbRepair:
    """The correct forwarding entry to write for a container on an overlay: the container's IP and MAC
    addresses, and the VXLAN address (``vtep``) of its host."""

    address: str
    mac: str
    vtep: str

    def __str__(self) -> str:
        return f"{self.address} ({self.mac}) at {self.vtep}"


@frozen
class RepairFdb(Repair):
    """Repair the forwarding database (FDB) and the neighbour table of an overlay network on a host.

    - ``namespace``, ``device``: the overlay's network namespace and its VXLAN device.
    - ``write``: the correct entries to write for containers.
    - ``drop_neighbours``: the addresses whose wrong neighbour entries are deleted.
    - ``drop_forwarding``: the wrong FDB entries to delete, as pairs of a MAC address and a remote host's
      address (VTEP).
    """

    network: str
    namespace: str
    device: str
    write: tuple[FdbRepair, ...] = ()
    drop_neighbours: tuple[str, ...] = ()
    drop_forwarding: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        dropped = [*self.drop_neighbours, *map(" at ".join, self.drop_forwarding)]
        parts = [
            *([f"write the entries of {abbreviate_names(map(str, self.write))}"] if self.write else []),
            *([f"delete the entries of {abbreviate_names(dropped)}"] if dropped else []),
        ]
        return f"on network {self.network}: {'; '.join(parts)}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.ENTRIES, (self.host, self.namespace, self.device))

    def merge_duplicates(self, duplicates: Sequence[Self]) -> Self:
        """Return one step that fixes all entries of the device, in one or two round trips."""
        steps = list(dict.fromkeys((self, *duplicates)))
        prefix = f"{len(steps)} wrong or missing entries, such as " if len(steps) > 1 else ""
        return replace(
            self,
            why=prefix + self.why,
            write=tuple(dict.fromkeys(entry for step in steps for entry in step.write)),
            drop_neighbours=tuple(dict.fromkeys(a for step in steps for a in step.drop_neighbours)),
            drop_forwarding=tuple(dict.fromkeys(f for step in steps for f in step.drop_forwarding)),
        )

    def run(self, context: StepContext) -> None:
        """Write and delete the overlay's FDB and neighbour entries in one round trip. Does nothing if the
        overlay's namespace is gone.

        The entries are sent on standard input, four lines each, because 2,500 of them would exceed Linux's
        128 KiB limit on the argument of ``sh -c``.
        """
        entries = (
            *(f"write\n{entry.address}\n{entry.mac}\n{entry.vtep}\n" for entry in self.write),
            *(f"neighbour\n{address}\n\n\n" for address in self.drop_neighbours),
            *(f"forwarding\n\n{mac}\n{vtep}\n" for mac, vtep in self.drop_forwarding),
        )
        stdin = "".join(entries).encode()
        script, path = FIND_OVERLAYS_SCRIPT + REPAIR_FDB_SCRIPT, get_namespace_path(self.namespace)
        context.do(self.host, change_script(script, path, self.device, stdin=stdin))


@frozen
class RemoveVxlan(Repair):
    """Remove a VXLAN device that no Docker engine uses.

    - ``namespace``: the path of the device's network namespace; "" for the host's own.
    - ``device``: the device's name; "" if only the namespace is removed.
    - ``with_namespace``: whether to also remove the namespace, which is one of Docker's.
    """

    namespace: str
    device: str
    vni: int
    with_namespace: bool = False

    def __str__(self) -> str:
        inside = f" in {self.namespace}" if self.namespace else ""
        if not self.device:
            return f"remove namespace {self.namespace}"
        more = ", and the namespace" if self.with_namespace else ""
        return f"remove vxlan device {self.device} (VNI {self.vni}){inside}{more}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.DEVICES, (self.host, self.namespace, self.device))

    def run(self, context: StepContext) -> None:
        """Remove the device, and the namespace if requested.

        Raises `CommandFailed` if a container has joined the namespace in the meantime, if somebody uses
        the device, or if that can't be found out.
        """
        with_namespace = "yes" if self.with_namespace else ""
        words = (self.namespace, self.device, str(self.vni), with_namespace)
        context.do(self.host, change_script(REMOVE_VXLAN_SCRIPT, *words))
