"""The real Traefik, from conda-forge."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.harness.tiers import skip_for_lack_of

from overweave.lab.locking import locked
from overweave.lab.spec import cache_root

VERSIONS = {2: "2.11.2", 3: "3.7.1"}


def ensure_traefik(major):
    """Return the program from the lab's cache. The first call downloads it."""
    program = cache_root() / f"traefik-{VERSIONS[major]}"
    with locked(cache_root() / "traefik.lock"), tempfile.TemporaryDirectory(dir=cache_root()) as work:
        if not program.exists():
            if not shutil.which("micromamba"):
                skip_for_lack_of("micromamba, which installs Traefik from conda-forge")
            create = ("micromamba", "create", "-qy", "-p", f"{work}/env", "-c", "conda-forge")
            subprocess.run((*create, f"traefik={VERSIONS[major]}"), check=True)
            Path(work, "env/bin/traefik").rename(program)
    return program
