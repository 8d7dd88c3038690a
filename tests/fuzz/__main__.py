"""Runs one target under atheris. `scripts/fuzz` installs that, and calls this."""

import sys
from pathlib import Path

import atheris

with atheris.instrument_imports(include=["overweave"]):
    from tests.fuzz.targets import SEEDS, TARGETS

name, seconds = sys.argv[1:]
corpus, found = Path("build/fuzz", name), Path(__file__).with_name("found")
for folder in (corpus, found):
    folder.mkdir(parents=True, exist_ok=True)
for number, seed in enumerate(SEEDS[name]):
    (corpus / f"seed-{number}").write_bytes(seed)
options = (f"-max_total_time={seconds}", "-timeout=10", "-max_len=8192", f"-artifact_prefix={found}/{name}-")
atheris.Setup([sys.argv[0], *options, str(corpus)], TARGETS[name])
atheris.Fuzz()
