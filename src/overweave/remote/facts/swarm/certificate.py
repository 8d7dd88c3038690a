"""The certificate that an engine has as a node of a swarm, and its address.

They can be read even while the engine is down or a locked manager, when nothing else says which node it is.
"""

from __future__ import annotations

from datetime import UTC, datetime

from overweave.core.command import Result
from overweave.core.frozen import frozen
from overweave.remote import certificates
from overweave.remote.facts.docker_unit import query_engine_process
from overweave.remote.facts.parsing import ip
from overweave.remote.facts.question import asks

_SCRIPT = """\
# A running engine has this file open. With userns-remap, its folder is inside the data-root.
root=$(readlink "/proc/$pid/fd/"* 2> /dev/null | sed -n '\\|/volumes/metadata.db$| { s|||p; q; }')
if [ ! "$root" ]; then
  data=$(sed -n 's/.*"data-root"[^"]*"\\([^"]*\\)".*/\\1/p' /etc/docker/daemon.json 2> /dev/null)
  data=${data:-/var/lib/docker}
  newest=$(ls -t "$data"/swarm/docker-state.json "$data"/*.*/swarm/docker-state.json 2> /dev/null | head -n 1)
  root=${newest%/swarm/docker-state.json}
fi
file=$root/swarm/certificates/swarm-node.crt
test ! -e "$file" || {
  date +%s
  echo "$(sed -n 's/.*"DataPathAddr":"\\([^"]*\\)".*/\\1/p' "$root/swarm/docker-state.json" 2> /dev/null)"
  head -c 65536 "$file"
}
"""
RENEWED = 0.8
"""A running engine renews its certificate before this part of its life has passed: at a random moment between
half of it and this (swarmkit, ca/renewer.go)."""
MANAGER = "swarm-manager"


@frozen
class NodeCertificate:
    """``now`` is the time of the host's own clock, which its engine uses. ``node`` is the node's id.
    ``manager``: the node was a manager when it got this certificate. ``data_path`` is the address at which it
    receives VXLAN, "" if that is the one that it advertises."""

    begins: datetime
    ends: datetime
    now: datetime
    node: str = ""
    manager: bool = False
    data_path: str = ""

    @property
    def ended(self) -> bool:
        return self.ends <= self.now

    @property
    def late(self) -> bool:
        """Whether the engine should have renewed it by now."""
        return self.now >= self.begins + RENEWED * (self.ends - self.begins)


@asks(query_engine_process(_SCRIPT))
def question(result: Result) -> NodeCertificate | None:
    """None without a certificate that can be read."""
    now, _, rest = result.stdout.partition("\n")
    data_path, _, text = rest.partition("\n")
    summary = certificates.summary(text)
    if summary is None or not (now.isascii() and now.isdigit() and len(now) < 12):
        return None
    begins, ends, node, unit = summary
    time = datetime.fromtimestamp(int(now), UTC)
    return NodeCertificate(begins, ends, time, node, unit == MANAGER, ip(data_path))
