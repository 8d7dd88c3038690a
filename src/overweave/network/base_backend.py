"""The defaults of a backend that hold for any data path."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property

from overweave.core.command import change_script, query_file
from overweave.core.parallel import run_parallel
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.backend import Backend
from overweave.fleet.interface.checks import Checks
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts

from .underlay.addresses import choose_advertise_addresses

PROOF_RECORDS = "/var/lib/overweave/proven"
"""Where hosts keep the fingerprints of proofs, unless their backend does: a file for each network."""
WRITE_RECORDS_SCRIPT = """\
folder=$1 && shift
for record; do
  file=$folder/${record%=*} value=${record##*=}
  if [ "$value" ]; then
    { [ -d "$folder" ] || mkdir -p "$folder"; } && printf %s "$value" > "$file"
  elif [ -e "$file" ]; then
    rm -f "$file" && rmdir "$folder" 2> /dev/null
  fi
done
true
"""
READ_RECORDS = query_file('cd "$1" && grep -aHsx -m 1 ".\\{1,100\\}" -- *', PROOF_RECORDS)


class BaseBackend(Backend):
    """A backend base class with defaults: control traffic uses the hosts' advertised addresses, and passed
    connectivity tests are recorded on the hosts."""

    @cached_property
    def checks(self) -> Checks:
        """The backend's additions to the pre-deployment checks and to `overweave doctor`; by default none."""
        return Checks()

    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        """Return each host's address for control-plane traffic: the address that it advertises."""
        return choose_advertise_addresses(facts)[0]

    def write_proofs(self, session: Session, records: Mapping[str, bytes]) -> None:
        """Save the records on all hosts."""
        words = (f"{network}={value.decode()}" for network, value in records.items())
        change = change_script(WRITE_RECORDS_SCRIPT, PROOF_RECORDS, *words)
        run_parallel(
            session.fleet.names, lambda name: session.hosts[name].do(change), cancel=session.cancel
        ).all()

    def read_proofs(self, session: Session, facts: FleetFacts) -> Mapping[str, bytes]:
        """Return the records that all hosts have alike."""
        outcome = run_parallel(
            session.fleet.names, lambda name: session.hosts[name].ask(READ_RECORDS), cancel=session.cancel
        )
        if outcome.errors or not outcome.values:
            return {}
        shared = set.intersection(*(set(result.stdout.splitlines()) for (result,) in outcome.values.values()))
        return {network: value.encode() for network, _, value in (line.rpartition(":") for line in shared)}
