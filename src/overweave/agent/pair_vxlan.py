"""A VXLAN device like the engine's: in a network namespace of its own, with its UDP socket in the host's,
without a source address and without DF. The namespace has no name, so it ends with the program."""

from __future__ import annotations

import contextlib
import socket

from .commands import run
from .namespaces import create, inside

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

NAME = "ovw0"


def inner_address(number: int) -> str:
    """In the range for benchmarks (RFC 2544). Inside VXLAN it is always IPv4, as for containers."""
    return "198.18.{}.{}".format(*divmod(number + 1, 256))


def mac_address(number: int) -> str:
    return "02:6f:76:00:{:02x}:{:02x}".format(*divmod(number, 256))


def link_batch(number: int, peers: Mapping[int, str], mtu: int) -> str:
    """For ``ip -batch``."""
    return f"""\
link set lo up
link set {NAME} address {mac_address(number)} mtu {mtu} up
address add {inner_address(number)}/15 dev {NAME}
""" + "".join(
        f"neigh replace {inner_address(peer)} lladdr {mac_address(peer)} dev {NAME} nud permanent\n"
        for peer in peers
    )


def fdb_batch(peers: Mapping[int, str]) -> str:
    """For ``bridge -batch``."""
    return "".join(f"fdb replace {mac_address(peer)} dev {NAME} dst {at}\n" for peer, at in peers.items())


class Device:
    def __init__(self, vni: str, port: str, mtu: int, family: socket.AddressFamily) -> None:
        self.mtu = mtu
        self._namespace = ""
        # A device has FDB entries of one family only.
        self._ip = ("ip", "-6") if family == socket.AF_INET6 else ("ip",)
        self._type = ("type", "vxlan", "id", vni, "dstport", port, "nolearning")

    def open(self, number: int, peers: Mapping[int, str]) -> socket.socket:
        """Create the device, and return an ICMP socket behind it. Raises `OSError`, whose message begins
        with the step that failed."""
        with _step("namespace"):
            self._namespace = create()
        with _step("device"):
            run(*self._ip, "link", "add", NAME, "netns", self._namespace, *self._type)
        with _step("up"), inside(self._namespace):
            run("ip", "-batch", "-", text=link_batch(number, peers, self.mtu))
            run("bridge", "-batch", "-", text=fdb_batch(peers))
            return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)

    def delete(self) -> None:
        """The end of the namespace would do that too, but the kernel takes its time for it."""
        if self._namespace:
            with contextlib.suppress(OSError), inside(self._namespace):
                run("ip", "link", "delete", NAME)


@contextlib.contextmanager
def _step(name: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise OSError(f"{name}: {error.strerror or error}") from error
