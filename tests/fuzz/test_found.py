"""What the fuzzer has found stays fixed, and its targets keep working."""

from pathlib import Path

import pytest
from tests.fuzz.targets import SEEDS, TARGETS


@pytest.mark.parametrize("name", TARGETS)
def test_parser_handles_seeds_and_fuzzer_findings(name):
    found = sorted(Path(__file__).with_name("found").glob(f"{name}-*"))
    for data in (*SEEDS[name], *(path.read_bytes() for path in found)):
        TARGETS[name](data)
