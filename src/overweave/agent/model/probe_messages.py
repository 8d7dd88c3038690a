"""What a host lists for the others to probe, and what it is told to probe itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from .record_json import decode_records, require_array, validate_field
from .records import Accept, Endpoint, Host, Published, RunningVersion, Target

if TYPE_CHECKING:
    pass


class Listing(NamedTuple):
    """The container endpoints and published ports that a host reports to the other hosts.

    ``serving`` is its `HostHealth.serving`, which monitors of formats 1 and 2 don't send. ``versions`` came
    with format 4.
    """

    endpoints: tuple[Endpoint, ...] = ()
    published: tuple[Published, ...] = ()
    serving: tuple[str, ...] = ()
    versions: tuple[RunningVersion, ...] = ()

    @classmethod
    def decode(cls, value: Any) -> Listing:
        """Build a listing from untrusted JSON data. Raises `ValueError`."""
        is_older = isinstance(value, list) and len(value) in (2, 3)
        endpoints, published, serving, versions = require_array(
            [*value, [], []][:4] if is_older else value, 4
        )
        return cls(
            decode_records(Endpoint, endpoints),
            decode_records(Published, published),
            validate_field("serving", (), serving),
            decode_records(RunningVersion, versions),
        )


class ProbeSettings(NamedTuple):
    """The settings for one host's rounds of connectivity probes.

    - ``host``: the name of this host.
    - ``hosts``: all hosts of the fleet, ordered as a ring in which the first follows the last.
    - ``targets``: the outside targets that containers must reach.
    - ``accepts``: the inventory's entries that mark problems as intended.
    """

    host: str = ""
    hosts: tuple[Host, ...] = ()
    targets: tuple[Target, ...] = ()
    accepts: tuple[Accept, ...] = ()

    @classmethod
    def decode(cls, value: Any) -> ProbeSettings:
        """Build settings from untrusted JSON data. Raises `ValueError`."""
        host, hosts, targets, accepts = require_array(value, 4)
        return cls(
            str(host),
            decode_records(Host, hosts),
            decode_records(Target, targets),
            decode_records(Accept, accepts),
        )

    @property
    def local_host(self) -> Host:
        """This host's entry in ``hosts``."""
        return next(host for host in self.hosts if host.name == self.host)

    @property
    def other_hosts(self) -> tuple[Host, ...]:
        """The other hosts, starting after this one in ``hosts`` and wrapping around."""
        index = self.hosts.index(self.local_host)
        return self.hosts[index + 1 :] + self.hosts[:index]
