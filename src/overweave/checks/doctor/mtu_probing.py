"""Does TCP still search for the path MTU where a deployment has turned that on?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import warning
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.network.units.mtu_probing import MTU_PROBING_REASON, list_mtu_probing_repairs
from overweave.remote.facts.live import Live


def check_mtu_probing(live: Live, places: Places) -> Iterator[Fault]:
    for step in list_mtu_probing_repairs(live.facts):
        fix = "`overweave repair` turns it on; see that no file in /etc/sysctl.d turns it off"
        finding = warning("kernel.mtu-probing", step.why, matters=MTU_PROBING_REASON, fix=fix, host=step.host)
        yield Fault(finding, (step,), moment=0)
