"""The list of mutations keeps up with the source."""

import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[3]


def test_each_mutation_testing_patch_matches_one_source_spot_and_names_existing_tests():
    for name, mutation in tomllib.loads((ROOT / "tests/harness/mutations.toml").read_text()).items():
        assert (ROOT / "src/overweave" / mutation["file"]).read_text().count(mutation["old"]) == 1, name
        assert all((ROOT / path).exists() for path in mutation["tests"].partition(" -k ")[0].split()), name
