"""Random histories in which the database's volume takes each form, under one name."""

from __future__ import annotations

from tests.kernel.project_fleet.checkout import DISK_FOLDER, EXTERNAL_VOLUME, MOUNTS, VOLUME_FORMS
from tests.kernel.project_fleet.history import WEIGHTS, History

BEGINNINGS = ("absolute", "relative", "external")
"""The seeds take them in turn. The other histories begin with plain and anonymous volumes."""


class VolumeHistory(History):
    """After each `up`, the database has the place that the form of its volume names."""

    weights = WEIGHTS | {"redefine_volume": 12}

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.checkout.mount = MOUNTS[0]
        self.define_volume(BEGINNINGS[seed % len(BEGINNINGS)])
        self.provide_places()

    @property
    def form(self):
        """That of the database's volume; "" while it mounts something else."""
        return self.checkout.form if self.checkout.mount == MOUNTS[0] else ""

    def define_volume(self, form):
        self.log.append(f"the volume data is {form}")
        self.checkout.form = form
        self.checkout.write()

    def provide_places(self):
        """Make what Docker expects to find for an external volume and for a bound one."""
        for host in self.hosts:
            host.engine.create_volume(EXTERNAL_VOLUME)
            host.engine.locate(DISK_FOLDER).mkdir(exist_ok=True)

    def redefine_volume(self):
        """Give the database's volume another form, and often take that back."""
        if self.is_settled and self.form:
            self.define_volume(self.random.choice([form for form in VOLUME_FORMS if form != self.form]))
            self.run_up(["up"])
            if self.random.random() < 0.4:
                self.run_rollback()

    def lose_data(self):
        super().lose_data()
        self.provide_places()

    def create_place(self, host):
        if self.form == "external":
            return host.engine.create_volume(EXTERNAL_VOLUME)["Source"]
        if self.form:
            return DISK_FOLDER if self.form.startswith("absolute") else ""
        return super().create_place(host)

    def share_data(self):
        if not self.form:
            super().share_data()

    def examine_up(self):
        super().examine_up()
        ends = {
            "plain": "/shop_data/_data",
            "external": f"/{EXTERNAL_VOLUME}/_data",
            "relative": "/shop/bound",
        }
        for host, container in self.list_running("db") if self.form else ():
            source = container.mounts[0]["Source"].rstrip("/")
            is_current = container.service == self.checkout.service
            if is_current and not source.endswith(ends.get(self.form, DISK_FOLDER)):
                self.broken.append(f"the volume is {self.form}, and the database on {host.name} has {source}")
