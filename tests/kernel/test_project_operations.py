"""The operations on projects keep the promises of all operations, on hosts that run the real program.

They are the rest of the table in tests/unit/operations/test_every_operation.py.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import pytest
from tests.golden.sessions import SiteFactsSession
from tests.golden.site import Site, inventory_of
from tests.kernel.project_fleet import tool
from tests.kernel.test_member_upkeep import deploy
from tests.kernel.test_project_data import Shop
from tests.unit.operations.promises import Expected, check_promises

from overweave.operations.data import GiveUpDisk, PruneData
from overweave.operations.down import TakeDown
from overweave.operations.down_options import Removal
from overweave.operations.maintenance import RecoverServices
from overweave.operations.services import StartProjectServices, StopProjectServices
from overweave.projects.daily.downtime import plan_clean_stops
from overweave.projects.data.listing import list_data
from overweave.projects.survey.facts import survey_fleet

pytestmark = pytest.mark.kernel


def survey(session):
    return survey_fleet(session)[0]


def measure(session):
    return list_data(session, "shop", survey(session)["shop"])


def leave_an_old_copy(shop):
    shop.start().up("--place=db=b --move-data")


def lose_the_disk(shop):
    disk = shop.c.add_disk("/mnt/disk")
    shop.start("/mnt/disk/data:/data")
    shop.c.engine.stop_all()
    disk.unmount()


def stop_a_member_for_its_reboot(shop):
    deploy(shop, db="bc")
    shop.type("drain c --stay-members")
    stages = plan_clean_stops(survey(tool.open_session(shop.hosts)), "c")
    tool.run_steps(shop.hosts, [step for stage in stages for step in stage.steps])


@dataclass(frozen=True)
class Case:
    """A ``kind`` of operation, its arguments for a session, and what gives it work."""

    kind: type
    list_arguments: Callable[..., tuple]
    prepare: Callable[[Shop], object] = Shop.start
    questions: int = 1


CASES = {
    "stop": Case(StopProjectServices, lambda session: (partial(survey, session),)),
    "restart": Case(StartProjectServices, lambda session: (partial(survey, session), (), True)),
    "down": Case(
        TakeDown, lambda session: (partial(survey, session), ("shop",), Removal(True, False, False, ""))
    ),
    "data --prune": Case(PruneData, lambda session: (measure(session),), leave_an_old_copy),
    "data --forget-disk": Case(GiveUpDisk, lambda session: ("c", "/mnt/disk"), lose_the_disk),
    "maintain-host: return": Case(
        RecoverServices,
        lambda session: (partial(survey, session),),
        stop_a_member_for_its_reboot,
        questions=0,
    ),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_operation_changes_only_what_it_has_shown(case, project_hosts, tmp_path):
    case.prepare(Shop(project_hosts, tmp_path / "shop"))
    hosts = {host.name: {"address": f"10.0.0.{number}"} for number, host in enumerate(project_hosts, 11)}
    site = Site(inventory_of(0, hosts=hosts, backend="swarm", store={}))

    def open_session(is_dry_run=False):
        fields = vars(tool.open_session(project_hosts)) | {"is_dry_run": is_dry_run}
        return SiteFactsSession(**fields, site=site)

    def read_state():
        return [
            (
                [(container.id, container.is_running) for container in host.engine.containers],
                host.run(("find", "/srv", "/mnt", "-type", "f", "-exec", "sha256sum", "{}", "+")).stdout,
            )
            for host in project_hosts
        ]

    def make_operation(session):
        return case.kind(*case.list_arguments(session))

    before = read_state()
    check_promises(
        make_operation, open_session, read_state, Expected(questions=case.questions, translates=False), "shop"
    )
    assert read_state() != before or case.kind is StartProjectServices
