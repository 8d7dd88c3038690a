"""Random histories in which the shop has a set of three members."""

from __future__ import annotations

from tests.kernel.project_fleet.history import WEIGHTS, History
from tests.kernel.project_fleet.members import Cluster, describe_member

MEMBERS = ("m1", "m2", "m3")
MEMBER_WEIGHTS = {"release_members": 14, "move_members": 6, "stop_member": 4, "run_drain": 6}
OTHER_EVENTS = ("run_up", "release_version", "run_rollback", "follow_check", "take_host_away", "run_down")


class MemberHistory(History):
    """No change stops a healthy member while another that it has stopped is not healthy again. While one is
    away for any other reason, its plan names the risk. In every other history, the members depend on each
    other."""

    weights = {name: WEIGHTS[name] for name in OTHER_EVENTS} | MEMBER_WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.cluster = Cluster(hosts, MEMBERS)
        self.clients.members |= {("shop", name) for name in MEMBERS}
        self.is_chained = bool(seed % 2)
        self.write_members()

    def write_members(self, *, is_bad=False):
        version = next(self.numbers)
        for index, name in enumerate(MEMBERS):
            needs = [*MEMBERS[index - 1 : index]] if self.is_chained and index else []
            self.checkout.more[name] = describe_member(
                f"/mnt/{name}", version, is_bad=is_bad, depends_on=needs
            )
        self.checkout.write()

    def begin(self):
        places = (f"--place={name}={self.random.choice(self.hosts).name}" for name in MEMBERS)
        self.run_change(["up", *places], cuts=0)

    def release_members(self):
        """Deploy a new version, which may be bad, of all members or of one."""
        self.write_members(is_bad=(is_bad := self.random.random() < 0.3))
        self.log.append(f"the members get a {'bad' if is_bad else 'good'} version")
        named = [self.random.choice(MEMBERS)] if self.is_settled and self.random.random() < 0.2 else []
        self.run_change(["up", *named])
        if is_bad:
            self.write_members()

    def explains(self, finding):
        return finding.check == "placement.together" or super().explains(finding)

    def examine_up(self):
        if not {*MEMBERS}.intersection(self.typed):
            super().examine_up()

    def move_members(self):
        places = (f"--place={name}={self.random.choice(self.present).name}" for name in MEMBERS)
        self.run_change(["up", "--move-data", *places])

    def stop_member(self):
        for host, container in self.choose_running(MEMBERS):
            self.log.append(f"{container.name} on {host.name} is stopped by hand")
            container.is_running = self.is_settled = False

    def _run_once(self, words, cuts):
        self.cluster.forget()
        ending = super()._run_once(words, cuts)
        self.broken += self.cluster.overlaps
        if self.cluster.exposures and not any(step.endangers for step in self.steps):
            self.broken += (f"without a question, {line}" for line in self.cluster.exposures)
        return ending
