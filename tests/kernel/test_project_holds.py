"""Which callers a run holds, and from when until when, as the clients' own kernels show."""

import itertools
import json
import socket

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.hold_history import cut_all_connections, list_held_ports, list_keepers
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.test_holds import require_linear_repeats
from tests.kernel.test_project_addresses import Site

from overweave.agent.linux.netlink import NETFILTER, NFTABLES_GROUP, open_netlink_socket
from overweave.agent.linux.repeats import has_quick_repeats
from overweave.agent.linux.sockets import enlarge_receive_buffer, read_pending_packets
from overweave.agent.model.holds import LEASE_SECONDS
from overweave.core.errors import ConnectionProblem, OverweaveError
from overweave.projects.check.placements import confirm_outcomes
from overweave.projects.daily.control import plan_stop
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel
PORT = 5000
RENEWALS = 4
"""More than the steps of a run write."""


class HeldSite(Site):
    """Its api listens. ``moments`` has what the proxy waits for at each stop and start of the api."""

    def __init__(self, hosts, folder, kind="overlay", **api):
        super().__init__(hosts, folder, KINDS[kind](NETWORK), **api)
        self.moments = []
        for host in hosts:
            host.engine.on_start = self.note_start
        self.watch_stops()

    def write_release(self, others=(), **environment):
        super().write_release(others, **{"LISTENS": str(PORT), **environment})

    def watch_stops(self):
        for host in self.hosts:
            for container in (c for c in host.engine.containers if c.service == "api"):
                container.on_stop = lambda own=container: self.note("stop", own)

    def note_start(self, container):
        if container.service == "api":
            self.note("start", container)

    def note(self, event, container):
        """Note whether each of the container's addresses is held, and how many keepers have its name."""
        held = {own.address for name, own in list_held_ports([self.a]) if "proxy" in name}
        addresses = container.endpoints[NETWORK].addresses.values()
        keepers = [c for c in list_keepers(self.hosts) if "api" in c.endpoints[NETWORK].aliases]
        self.moments.append((event, {address in held for address in addresses}, len(keepers)))

    def take_moments(self):
        assert (list_held_ports(self.hosts), list_keepers(self.hosts)) == ([], [])
        moments, self.moments = self.moments, []
        self.watch_stops()
        return moments


@pytest.fixture(autouse=True)
def _leave_hosts_alone(project_hosts):
    yield
    for host in project_hosts:
        host.engine.on_start, host.on_send = lambda container: None, lambda data: data
        for container in host.engine.containers:
            container.on_stop = None


HELD = [("stop", {True}, 1), ("start", {True}, 1)]


@pytest.mark.parametrize("kind", ["overlay", "routed"])
def test_callers_wait_in_an_update_a_rollback_a_restart_and_a_move(project_hosts, tmp_path, kind):
    site = HeldSite(project_hosts, tmp_path, kind, deploy={"update_config": {"order": "stop-first"}})
    site.write_release()
    for command in ("up --watch-for=0", "rollback", "drain b"):
        site.run(command)
        assert (command, site.take_moments()) == (command, HELD)
    tool.run_steps(site.hosts, tool.list_restart_steps(site.hosts, "api"))
    assert site.take_moments() == HELD


def test_callers_repeat_quickly_only_while_they_wait(project_hosts, tmp_path):
    require_linear_repeats()
    site, seen = HeldSite(project_hosts, tmp_path), []
    (proxy,) = (c for c in site.a.engine.containers if c.service == "proxy")

    def note_pace(container):
        with proxy.sandbox.entered():
            seen.append(has_quick_repeats())

    site.write_release()
    site.b.engine.on_start = lambda container: container.service == "api" and note_pace(container)
    site.run("up --watch-for=0")
    note_pace(proxy)
    assert seen == [True, False]


def test_callers_wait_for_a_service_that_restarts_in_place_to_keep_its_files(project_hosts, tmp_path):
    (tmp_path / "shop").mkdir()
    (settings := tmp_path / "shop/api.conf").write_text("one")
    site = HeldSite(
        project_hosts, tmp_path, volumes=["./api.conf:/api.conf:ro"], healthcheck={"test": "true"}
    )
    (api,) = (c for c in site.b.engine.containers if c.service == "api")
    api.written["/app/notes.sqlite"] = "rows"
    settings.write_text("two")
    (project,) = site.type("up --watch-for=0").planned.projects
    assert (api.starts, site.take_moments(), project.holds.services) == (2, HELD, ["api"])
    assert confirm_outcomes(project, survey_project(open_session(site.hosts), "shop"))["updated"] == ["api"]


def test_address_of_a_name_s_keeper_leads_to_the_service_and_is_used_again(project_hosts, tmp_path):
    site, lent = HeldSite(project_hosts, tmp_path), set()
    site.b.engine.on_start = lambda c: lent.update(
        () if c.service else c.endpoints[NETWORK].addresses.values()
    )
    for _ in range(2):
        site.write_release()
        site.run("up --watch-for=0")
    assert site.call(lent) == site.get_run("api").addresses
    assert not site.type("up", dry_run=True).plan


def test_callers_wait_until_a_release_that_crashes_is_undone(project_hosts, tmp_path):
    site = HeldSite(project_hosts, tmp_path)
    site.write_release(CRASH="1", LISTENS="")
    with pytest.raises(OverweaveError, match="is back at release 1"):
        site.run("up")
    assert site.take_moments() == [*HELD, HELD[1]]


def test_undo_does_not_wait_for_the_hold_of_the_release_that_it_replaces(project_hosts, tmp_path):
    order = {"update_config": {"order": "stop-first"}}
    site = HeldSite(project_hosts, tmp_path, deploy=order, healthcheck={"test": "true"})
    site.write_release(LISTENS="", HEALTH="bad")
    with pytest.raises(OverweaveError, match="api is unhealthy"):
        site.run("up --watch-for=0")
    # The hold still stands when the former version starts.
    assert site.take_moments()[-1] == HELD[-1]


def test_nobody_waits_for_a_stop_or_for_a_service_without_a_port(project_hosts, tmp_path):
    site, session = HeldSite(project_hosts, tmp_path), open_session(project_hosts)
    stages = plan_stop(session, "shop", survey_project(session, "shop"), ["api"])
    tool.run_steps(site.hosts, [step for stage in stages for step in stage.steps])
    for _ in range(2):
        site.write_release(LISTENS="")
        site.run("up --watch-for=0")
        assert site.take_moments() == [("stop", {False}, 0), ("start", {False}, 0)]


def test_members_are_not_held(project_hosts, tmp_path):
    site = HeldSite(project_hosts, tmp_path)
    site.run("up --watch-for=0 --place=api=b,c --members=api")
    site.take_moments()
    site.write_release()
    site.run("up --watch-for=0")
    assert site.take_moments() == [("stop", {False}, 0), ("start", {False}, 0)] * 2


def test_replicas_need_no_keeper_of_their_name(project_hosts, tmp_path):
    site = HeldSite(project_hosts, tmp_path)
    site.run("up --watch-for=0 --place=api=b,c")
    site.take_moments()
    site.write_release()
    site.run("up --watch-for=0")
    assert site.take_moments() == [("stop", {True}, 0), ("start", {True}, 0)] * 2


def test_next_run_lifts_the_holds_of_a_dead_tool(project_hosts, tmp_path):
    site = HeldSite(project_hosts, tmp_path)
    files = json.loads((site.folder / "compose.yaml").read_text())
    site.write_release()
    cut_all_connections(site.hosts, "await_quiet", 0)
    with pytest.raises(ConnectionProblem):
        site.run("up")
    assert (len(list_held_ports(site.hosts)), len(list_keepers(site.hosts)), site.moments) == (2, 1, [])

    for host in site.hosts:
        host.on_send = lambda data: data
    (site.folder / "compose.yaml").write_text(json.dumps(files))
    site.run("up --watch-for=0")
    site.take_moments()


def test_hold_is_renewed_while_its_service_starts(project_hosts, tmp_path, monkeypatch):
    monkeypatch.setattr("overweave.projects.addresses.holding.LEASE_SECONDS", 1)
    site, left = HeldSite(project_hosts, tmp_path), []

    def count_renewals():
        return sum(later > earlier for earlier, later in itertools.pairwise(left))

    def listen_once_renewed(container):
        is_starting = container.is_running and container.config["environment"].get("LISTENS") == ""
        if is_starting and count_renewals() < RENEWALS:
            left.append(max(held.seconds for _, held in list_held_ports([site.a])))
            if count_renewals() == RENEWALS:
                container.sandbox.listen(PORT)

    site.b.engine.on_inspect = listen_once_renewed
    site.write_release(LISTENS="")
    site.run("up --watch-for=0")
    site.b.engine.on_inspect = lambda container: None
    assert (count_renewals(), max(left) <= LEASE_SECONDS, site.take_moments()) == (RENEWALS, True, HELD)


def test_many_services_of_one_host_are_held_a_few_at_a_time(project_hosts, tmp_path):
    site, names, keepers = HeldSite(project_hosts, tmp_path), [f"api{n}" for n in range(11)], {}
    site.b.engine.on_start = lambda new: keepers.update({new.service: len(list_keepers(site.hosts))})
    for version in "12":
        server = {"image": "api", "environment": {"LISTENS": str(PORT), "VERSION": version}}
        services = dict.fromkeys(names, server) | {"proxy": {"image": "proxy"}}
        (site.folder / "compose.yaml").write_text(json.dumps({"services": services}))
        site.run(f"up --watch-for=0 --remove-orphans {' '.join(f'--place={name}=b' for name in names)}")
    assert (sorted(map(keepers.get, names)), list_keepers(site.hosts)) == ([1, *[5] * 10], [])


def test_service_that_needs_a_call_to_become_healthy_gets_it(project_hosts, tmp_path):
    def judge_health():
        calls.append(not list_held_ports([site.a]))
        # The caller and the next check take a moment.
        return "healthy" if sum(calls) > 3 else "unhealthy"

    site, calls = HeldSite(project_hosts, tmp_path, container_name="api", healthcheck={"test": "false"}), []
    site.b.engine.on_start = lambda container: setattr(container, "judge_health", judge_health)
    site.write_release()
    site.run("up --watch-for=0 --timeout=100000")
    assert (calls[0], site.get_run("api").container.config["environment"]["VERSION"]) == (False, "2")


def test_release_that_answers_500_is_undone_under_its_hold_without_any_site(
    project_hosts, tmp_path, monkeypatch
):
    monkeypatch.setattr("overweave.projects.change.held_releases.STEADY_SECONDS", 0.5)
    site = HeldSite(project_hosts, tmp_path)
    site.write_release(LISTENS="80", STATUS="301")
    site.run("up --watch-for=0")
    site.take_moments()
    site.write_release(LISTENS="80", STATUS="500")
    with pytest.raises(OverweaveError, match=r"(?s)answers 500 .* 301 before.*is back at release 2"):
        site.run("up")
    assert site.take_moments() == [*HELD, HELD[1]]


def test_client_s_hold_is_written_before_the_translation_that_leads_to_it(project_hosts, tmp_path):
    site = HeldSite(project_hosts, tmp_path, "routed", deploy={"update_config": {"order": "stop-first"}})
    with site.get_run("proxy").sandbox.entered():
        changes = open_netlink_socket(NETFILTER, NFTABLES_GROUP)
    with changes:
        enlarge_receive_buffer(changes)
        site.run("drain b")
        new = socket.inet_aton(site.get_run("api").addresses[0])
        first = next(packet for packet, _ in read_pending_packets(changes) if new in packet)
    assert b"overweave.holds.shop" in first
