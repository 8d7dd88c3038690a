"""The files of the projects in the tests of the kernel tier."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path

MOUNTS = ("data:/data", "other:/data", "/mnt/pg:/data", "./pg:/data", "")
"""Of the database. Without one, its image gives it an anonymous volume."""
DISK_FOLDER, NEAR_FOLDER, EXTERNAL_VOLUME = "/mnt/bound", "./bound", "given"
VOLUME_FORMS = {
    "plain": None,
    "absolute": {"driver_opts": {"type": "none", "o": "bind", "device": DISK_FOLDER}},
    "absolute, in other words": {
        "driver_opts": {"type": "none", "o": "bind,rw", "device": f"{DISK_FOLDER}/"}
    },
    "relative": {"driver_opts": {"type": "none", "o": "bind", "device": NEAR_FOLDER}},
    "external": {"name": EXTERNAL_VOLUME, "external": True},
}
"""The definitions of the volume `data`."""
HIDING_CHANGES = ("target", "outer folder", "inner mount", "image")
NETWORK = "shop_default"


def write_project(folder, service="db", mount=MOUNTS[0], others=None, volume=None, **more):
    services = {
        service: {"image": "db-volume", "volumes": [mount] if mount else [], **more},
        "web": {"image": "web", "volumes": ["./www:/www"]},
        **(others or {}),
    }
    (folder / "www").mkdir(parents=True, exist_ok=True)
    (folder / "compose.yaml").write_text(
        json.dumps({"services": services, "volumes": {"data": volume, "other": None}})
    )


def write_blog(folder, version):
    """Write a second project, which shares the shop's network."""
    folder.mkdir(exist_ok=True)
    services = {"blog": {"image": "blog", "environment": {"VERSION": str(version)}}}
    networks = {"default": {"name": NETWORK, "external": True}}
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "networks": networks}))


def write_backup(folder, source):
    """Write a project that reads a path of the host, or a volume of the shop."""
    folder.mkdir(exist_ok=True)
    services = {"backup": {"image": "bak", "volumes": [f"{source}:/backup:ro"]}}
    volumes = {} if source.startswith("/") else {source: {"name": f"shop_{source}", "external": True}}
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}))


@dataclass
class Checkout:
    """A shop with a database, a job, an api that starts first, and a reader of the uploads.

    ``fault`` makes the release fail: "api" never gets healthy, and "migrate" exits with 1. ``hiding`` is one
    of the `HIDING_CHANGES` of the database. ``more`` has further services, and ``form`` is one of the
    `VOLUME_FORMS`.
    """

    folder: Path
    mount: str = MOUNTS[0]
    service: str = "db"
    version: int = 1
    db_version: int = 1
    fault: str = ""
    hiding: str = ""
    more: dict = field(default_factory=dict)
    form: str = "plain"

    def _describe_hiding(self):
        source, volumes = self.mount.partition(":")[0], [self.mount] * bool(self.mount)
        return {
            "": {},
            "target": {"volumes": [f"{source}:/pg"] if source else ["/pg"], "image": "web"},
            "outer folder": {"volumes": [f"{source.rpartition('/')[0] or source}:/data"] * bool(source)},
            "inner mount": {"volumes": [*volumes, "/data/inner"]},
            "image": {"image": "db-inner"},
        }[self.hiding]

    def write(self):
        environment = {"VERSION": str(self.version)}
        others = {
            "migrate": {
                "image": "migrate",
                "command": "false" if self.fault == "migrate" else "true",
                "environment": environment,
                "depends_on": [self.service],
            },
            "api": {
                "image": f"api:{self.version // 2}",
                "environment": environment | {"HEALTH": "bad" if self.fault == "api" else "good"},
                "healthcheck": {"test": ["CMD", "true"]},
                "deploy": {"update_config": {"order": "start-first"}},
                "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
            },
            "reader": {"image": "web", "volumes": ["./www:/www:ro"], "environment": environment},
            **self.more,
        }
        image = f"db-volume:{self.db_version}" if self.db_version > 1 else "db-volume"
        more = {"image": image, "environment": {"VERSION": str(self.db_version)}, **self._describe_hiding()}
        if self.form == "relative":
            (self.folder / NEAR_FOLDER).mkdir(parents=True, exist_ok=True)
        write_project(self.folder, self.service, self.mount, others, VOLUME_FORMS[self.form], **more)
