"""A VXLAN device like the engine's: in a network namespace of its own, with its UDP socket in the host's,
without a source address and without DF. The namespace has no name, so it ends with the program."""

from __future__ import annotations

import contextlib
import socket

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.namespaces import create_namespace, enter_namespace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

DEVICE_NAME = "ovw0"


def derive_inner_address(number: int) -> str:
    """Return a host's address inside VXLAN, from the range for benchmarks (RFC 2544). It is always IPv4, as
    for containers."""
    return "198.18.{}.{}".format(*divmod(number + 1, 256))


def derive_mac_address(number: int) -> str:
    """Return the MAC address of the test VXLAN device on the host with this number."""
    return "02:6f:76:00:{:02x}:{:02x}".format(*divmod(number, 256))


def build_link_batch(number: int, peers: Mapping[int, str], mtu: int) -> str:
    """Return the ``ip -batch`` commands that bring up the test VXLAN device of the host with this
    ``number``, and add a neighbour entry for each peer."""
    return f"""\
link set lo up
link set {DEVICE_NAME} address {derive_mac_address(number)} mtu {mtu} up
address add {derive_inner_address(number)}/15 dev {DEVICE_NAME}
""" + "".join(
        f"neigh replace {derive_inner_address(peer)} lladdr {derive_mac_address(peer)} dev {DEVICE_NAME} "
        "nud permanent\n"
        for peer in peers
    )


def build_fdb_batch(peers: Mapping[int, str]) -> str:
    """Return the ``bridge -batch`` commands that add an FDB entry for each peer."""
    return "".join(
        f"fdb replace {derive_mac_address(peer)} dev {DEVICE_NAME} dst {address}\n"
        for peer, address in peers.items()
    )


class ProbeVxlanDevice:
    """A temporary VXLAN device in its own network namespace, for probing the path between hosts."""

    def __init__(self, vni: str, port: str, mtu: int, family: socket.AddressFamily) -> None:
        self.mtu = mtu
        self._namespace = ""
        # A device has FDB entries of one family only.
        self._ip = ("ip", "-6") if family == socket.AF_INET6 else ("ip",)
        self._type = ("type", "vxlan", "id", vni, "dstport", port, "nolearning")

    def open(self, number: int, peers: Mapping[int, str]) -> socket.socket:
        """Create the VXLAN device, and return a raw ICMP socket in its namespace.

        ``number`` identifies this host, and ``peers`` has the other hosts' addresses by number. Raises
        `OSError`, whose message begins with the step that failed.
        """
        with _prefix_errors_with("namespace"):
            self._namespace = create_namespace()
        with _prefix_errors_with("device"):
            run_command(*self._ip, "link", "add", DEVICE_NAME, "netns", self._namespace, *self._type)
        with _prefix_errors_with("up"), enter_namespace(self._namespace):
            run_command("ip", "-batch", "-", text=build_link_batch(number, peers, self.mtu))
            run_command("bridge", "-batch", "-", text=build_fdb_batch(peers))
            return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)

    def delete(self) -> None:
        """Delete the device now. The end of the namespace would delete it too, but the kernel is slow to do
        that."""
        if self._namespace:
            with contextlib.suppress(OSError), enter_namespace(self._namespace):
                run_command("ip", "link", "delete", DEVICE_NAME)


@contextlib.contextmanager
def _prefix_errors_with(step_name: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise OSError(f"{step_name}: {error.strerror or error}") from error
