"""The network of published ports: does the swarm have one, and do all nodes have the same?"""

from __future__ import annotations

from overweave.backends.swarm.ingress import SECONDS, current, left_over
from overweave.core.findings import error
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.overlay.restarts import restart
from overweave.remote.facts.live import Live


def ingress(live: Live, places: Places) -> list[Fault]:
    faults = []
    for finding in left_over(live.facts):
        step = restart(finding.host, finding.seen, live.facts.hosts[finding.host].engine, same=True)
        faults.append(Fault(finding, (step,), SECONDS))
    if current(live.facts) == frozenset():
        seen = "the swarm has no ingress network"
        matters = "no service can publish a port, except with `--publish mode=host` (moby/moby#33420)"
        fix = "`docker network create --driver overlay --ingress ingress` on a manager"
        fix = f"`fab repair`, then {fix}" if faults else fix
        faults.append(Fault(error("swarm.ingress", seen, matters=matters, fix=fix), moment=SECONDS))
    return faults
