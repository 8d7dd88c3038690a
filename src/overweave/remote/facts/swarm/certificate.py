"""The certificate that an engine has as a node of a swarm, and its address.

They can be read even while the engine is down or a locked manager, when nothing else says which node it is.
"""

from __future__ import annotations

from datetime import UTC, datetime

from overweave.agent.model.docker_insides import (
    DATA_ROOT,
    NODE_CERTIFICATE,
    NODE_KEY,
    SWARM_STATE_FILE,
    VOLUME_DATABASE,
)
from overweave.core.command import CommandResult
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.docker.docker_unit import query_engine_process

_SCRIPT = f"""\
# A running engine has this file open. With userns-remap, its folder is inside the data-root.
root=$(readlink "/proc/$pid/fd/"* 2> /dev/null | sed -n '\\|/{VOLUME_DATABASE}$| {{ s|||p; q; }}')
if [ ! "$root" ]; then
  data=$(sed -n 's/.*"data-root"[^"]*"\\([^"]*\\)".*/\\1/p' /etc/docker/daemon.json 2> /dev/null)
  data=${{data:-{DATA_ROOT}}}
  newest=$(ls -t "$data"/{SWARM_STATE_FILE} "$data"/*.*/{SWARM_STATE_FILE} 2> /dev/null | head -n 1)
  root=${{newest%/{SWARM_STATE_FILE}}}
fi
file=$root/{NODE_CERTIFICATE}
test ! -e "$file" || {{
  date +%s
  echo "$(sed -n 's/.*"DataPathAddr":"\\([^"]*\\)".*/\\1/p' "$root/{SWARM_STATE_FILE}" 2> /dev/null)"
  head -c 65536 "$file"
  ! grep -qs ENCRYPTED "$root/{NODE_KEY}" || echo locked
}}
"""
RENEWAL_DEADLINE_FRACTION = 0.8
"""A running engine renews its certificate before this part of its life has passed: at a random moment between
half of it and this (swarmkit, ca/renewer.go)."""
MANAGER_ORG_UNIT = "swarm-manager"


@frozen
class NodeCertificate:
    """The validity period and identity in a swarm node's TLS certificate.

    - ``now``: the time on the host's own clock, which its engine uses.
    - ``node``: the node's ID.
    - ``manager``: whether the node was a manager when it got this certificate.
    - ``data_path``: the address at which the node receives VXLAN; "" if that is its advertised address.
    - ``cluster``: the ID of the swarm that issued it.
    - ``has_locked_key``: whether the node's key is encrypted, as that of a manager is with autolock.
    """

    begins: datetime
    ends: datetime
    now: datetime
    node: str = ""
    manager: bool = False
    data_path: str = ""
    cluster: str = ""
    has_locked_key: bool = False

    @property
    def ended(self) -> bool:
        """Whether the certificate has expired by the host's clock."""
        return self.ends <= self.now

    @property
    def is_renewal_overdue(self) -> bool:
        """Whether the engine should have renewed the certificate by now."""
        return self.now >= self.begins + RENEWAL_DEADLINE_FRACTION * (self.ends - self.begins)


@define_question(query_engine_process(_SCRIPT))
def question(result: CommandResult) -> NodeCertificate | None:
    """Read a host's swarm node certificate. The result is None if it is missing or unreadable."""
    now, _, rest = result.stdout.partition("\n")
    data_path, _, text = rest.partition("\n")
    if not text.strip():
        return None
    # Imported late: x509 is slow to load, and only a swarm needs it.
    from overweave.remote.pem import summarize_certificate

    summary = summarize_certificate(text)
    if summary is None or not (now.isascii() and now.isdigit() and len(now) < 12):
        return None
    begins, ends, node, unit, cluster = summary
    time = datetime.fromtimestamp(int(now), UTC)
    is_manager, is_locked = unit == MANAGER_ORG_UNIT, text.endswith("locked\n")
    return NodeCertificate(begins, ends, time, node, is_manager, normalize_ip(data_path), cluster, is_locked)
