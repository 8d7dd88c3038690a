"""Sums the shards of `scripts/test --all` up into one record for their commit.

python -m tests.harness.whole_run engines SHARD_FOLDER    notes the engines that this machine's labs boot
python -m tests.harness.whole_run record COMMIT_FOLDER    writes the record, and fails unless all passed
"""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

from tests.harness import machine
from tests.harness.engines import ENGINE_FOLDER
from tests.harness.timings import TESTS_FILE, read_results

from overweave.lab import image, recipe

ENGINES_FILE, RECORD_FILE = "engines.txt", "record.json"
PASSED, FAILED, SKIPPED, NOT_RUN, FLAKY = "passed", "failed", "skipped", "not_run", "failed_before"
"""A test that has `FLAKY` as its result has passed only in a later run."""
RESULTS = PASSED, FLAKY, FAILED, SKIPPED, NOT_RUN


def note_engines(shard):
    """Write down the version of Docker in each image of lab hosts, and in the folder that replaces one."""
    versions = []
    for name in recipe.RECIPES:
        if ENGINE_FOLDER and name == recipe.FOLDER_ENGINE:
            version = subprocess.check_output((ENGINE_FOLDER / "dockerd", "--version"), text=True).split()[2]
        else:
            rootfs = image.ensure_engine_image(name, print).rootfs
            query = "dpkg-query", f"--admindir={rootfs}/var/lib/dpkg", "--show", "--showformat=${Version}"
            version = subprocess.check_output((*query, "docker.io"), text=True).partition("+")[0]
        versions.append(version.rstrip(","))
    shard.mkdir(parents=True, exist_ok=True)
    (shard / ENGINES_FILE).write_text("".join(f"{version}\n" for version in versions))


def judge_test(results):
    """Return what the results of a test's runs amount to."""
    if PASSED in results:
        return FLAKY if FAILED in results else PASSED
    return FAILED if FAILED in results else SKIPPED if results else NOT_RUN


def make_record(folder):
    """Return the record of the shards in a commit's folder. The minutes are those of all workers together."""
    shards, runs = sorted(path.parent for path in folder.glob(f"*/{TESTS_FILE}")), {}
    lines = (line for shard in shards for line in (shard / TESTS_FILE).read_text("utf-8").splitlines())
    tiers = {name: tier for tier, name in (line.split("\t", 1) for line in lines)}
    for row in (row for shard in shards for row in read_results(shard)):
        runs.setdefault(row["name"], []).append(row)
    results = {name: judge_test([row["result"] for row in runs.get(name, ())]) for name in tiers}

    def describe_tier(tier):
        names = [name for name in tiers if tiers[name] == tier]
        counts, seconds = (
            Counter(map(results.get, names)),
            (float(runs[n][-1]["seconds"]) for n in names if n in runs),
        )
        return {result: counts[result] for result in RESULTS} | {"minutes": round(sum(seconds) / 60, 1)}

    return {
        "commit": folder.name,
        "engines": sorted(
            {word for file in folder.glob(f"*/{ENGINES_FILE}") for word in file.read_text().split()}
        ),
        "tiers": {tier: describe_tier(tier) for tier in machine.TIERS if tier in tiers.values()},
        **{result: sorted(name for name in results if results[name] == result) for result in (FLAKY, FAILED)},
        "has_passed": bool(results) and {*results.values()} <= {PASSED, SKIPPED},
    }


def format_record(record):
    """Yield the lines of a record."""
    yield f"commit {record['commit']}, with Docker {', '.join(record['engines']) or 'of no known version'}"
    columns = (*RESULTS, "minutes")
    yield "tier   " + "".join(f"{column.replace('_', ' '):>15}" for column in columns)
    for tier, row in record["tiers"].items():
        yield f"{tier:7}" + "".join(f"{row[column]:>15}" for column in columns)
    yield from (
        f"{result.replace('_', ' ')}: {name}" for result in (FLAKY, FAILED) for name in record[result]
    )
    yield "all tests have passed" if record["has_passed"] else "NOT all tests have passed at their first try"


def write_record(folder):
    """Write and print a commit's record, and return whether all tests have passed."""
    record = make_record(folder)
    (folder / RECORD_FILE).write_text(json.dumps(record, indent=2) + "\n")
    print(*format_record(record), f"{folder / RECORD_FILE} has this record", sep="\n")
    return record["has_passed"]


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["engines", shard]:
            note_engines(Path(shard))
        case ["record", commit]:
            sys.exit(not write_record(Path(commit)))
        case _:
            sys.exit(__doc__)
