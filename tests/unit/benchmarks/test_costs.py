"""Tests of how the benchmark of costs assigns requests to phases, and of its tables."""

from benchmarks.costs import COLUMNS, format_tables
from benchmarks.phases import API_CALL, COMMAND, count_requests

from overweave.cli.execution.run_log import RunLog
from overweave.core.protocols import STEP_DONE, CallRecord


def test_requests_are_counted_in_their_phase_without_steps_and_output(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    log = RunLog("deploy-overlay", "head", print)
    command = CallRecord("host1", "$ cat log", 0.1, "exit code 0", "   1.000 s  host1  $ an output line")
    for host, message in (
        ("", "gathering facts"),
        ("host1", "warning: the disk is nearly full"),
        ("host1", "create a swarm"),
        ("", "gathering facts"),
        ("", "proof: 6 directed pairs"),
    ):
        log.note(host, message)
        log(command)
    log(CallRecord("host1", "engine: listing images", 0.1, "done"))
    log(CallRecord("host1", "create a swarm", 0.1, STEP_DONE))
    log.close()
    text = log.path.read_text()
    assert count_requests(text, COMMAND) == {"facts": 2, "changes": 1, "facts again": 1, "proof": 1}
    assert count_requests(text, API_CALL) == {"proof": 1}


def test_tables_show_medians_and_the_ratio_of_totals():
    def make_costs(**phases):
        return {phase: dict.fromkeys(COLUMNS, value) for phase, value in phases.items()}

    runs = {
        "before": [make_costs(total=4)],
        "overweave": [make_costs(total=1), make_costs(total=2), make_costs(proof=5, total=9)],
    }
    rows = [line.split()[:2] for line in format_tables(runs)]
    assert rows[3:] == [["proof", "0.00"], ["total", "2.00"], ["ratio", "0.50"]]
