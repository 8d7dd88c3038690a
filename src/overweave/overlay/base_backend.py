"""The defaults of a backend that hold for any data path."""

from __future__ import annotations

from functools import cached_property

from overweave.core.command import change_script, query_script
from overweave.core.parallel import run_parallel
from overweave.remote.facts.fleet import FleetFacts

from .interface.backend import Backend
from .interface.checks import Checks
from .session import Session
from .underlay.addresses import Advertise, choose_advertise_addresses

PROOF_RECORDS = "/var/lib/overweave/proven"
"""Where hosts keep the fingerprints of proofs, unless their backend does: a file for each network."""
WRITE_RECORD_SCRIPT = """\
if [ "$3" ]; then mkdir -p "$1" && printf %s "$3" > "$1/$2"; else rm -f "$1/$2"; rmdir "$1" 2> /dev/null; fi
true
"""


class BaseBackend(Backend):
    """A backend base class with defaults: control traffic uses the hosts' advertised addresses, and passed
    connectivity tests are recorded on the hosts."""

    @cached_property
    def checks(self) -> Checks:
        """The backend's additions to the pre-deployment checks and to `fab doctor`; by default none."""
        return Checks()

    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        """Return each host's address for control-plane traffic: the address that it advertises."""
        return choose_advertise_addresses(facts)[0]

    def write_proof(self, session: Session, value: bytes) -> None:
        """Save the outcome of the last connectivity test on the hosts. ``value`` is the fingerprint of the
        state that passed, a marker for failed egress, or empty to clear the outcome."""
        change = change_script(WRITE_RECORD_SCRIPT, PROOF_RECORDS, session.fleet.network.name, value.decode())
        run_parallel(
            session.fleet.names, lambda name: session.hosts[name].do(change), cancel=session.cancel
        ).all()

    def has_proof(self, session: Session, facts: FleetFacts, value: bytes) -> bool:
        """Return whether the hosts have saved ``value`` as the outcome of the last connectivity test."""
        read_record = query_script(
            'head -c 100 "$1/$2" 2> /dev/null', PROOF_RECORDS, session.fleet.network.name
        )
        outcome = run_parallel(
            session.fleet.names, lambda name: session.hosts[name].ask(read_record), cancel=session.cancel
        )
        recorded = {result.stdout for (result,) in outcome.values.values()}
        return not outcome.errors and recorded == {value.decode()}
