"""What a monitor makes of the rule's ailments."""

from overweave.agent.model.host_health import DISK, NOT_RUNNING, Ailment
from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.agent.model.records import FAILED, Accept
from overweave.agent.monitor.project_watch import ChangeExcuses, describe_ailment
from overweave.agent.monitor.state import HostFigures, MonitorState, format_monitor_metrics

DOWN = Ailment(NOT_RUNNING, True, "shop", "web", "does not run", "shop-web-4")
FULL = Ailment(DISK, True, "", "", "the disk is full", path="/data")


def test_change_excuses_a_service_for_as_long_as_it_holds_the_lock_and_never_a_disk():
    excuses = ChangeExcuses()
    assert excuses.excuse_errors([DOWN, FULL], ["shop"], 0, is_locked=True) == [FULL]
    assert excuses.excuse_errors([DOWN], ["shop"], 900, is_locked=True) == []
    assert excuses.excuse_errors([DOWN], ["shop"], 909, is_locked=False) == [DOWN]


def test_change_does_not_excuse_an_older_fault():
    excuses = ChangeExcuses()
    excuses.excuse_errors([DOWN], [], 0, is_locked=False)
    assert excuses.excuse_errors([DOWN], ["shop"], 9, is_locked=True) == [DOWN]


def test_run_that_waits_for_a_yes_hides_a_fault_only_briefly():
    excuses = ChangeExcuses()
    assert excuses.excuse_errors([DOWN], [], 0, is_locked=True) == []
    assert excuses.excuse_errors([DOWN], [], 121, is_locked=True) == [DOWN]


def test_result_names_the_real_container_and_is_accepted_by_the_first_number_too():
    result = describe_ailment(DOWN, "a")
    assert result.direction == "shop-web-4 (a)"
    assert all(Accept("placement", containers=(f"shop-web-{n}",)).covers_result(result) for n in (1, 4))


def test_errors_and_warnings_reach_the_metrics_and_the_state_file():
    state = MonitorState("a").apply_round([describe_ailment(DOWN, "a")._replace(state=FAILED)], 2, 1e9, 0.1)
    state = state.add_figures(HostFigures(disk_use=0.93, anchors=1, warnings=(describe_ailment(FULL, "a"),)))
    assert MonitorState.decode(load_json_text(encode_json_word(state))) == state
    assert {
        'overweave_project_problems{host="a",check="placement.missing",severity="error"} 1',
        'overweave_project_problems{host="a",check="resources.disk",severity="warning"} 1',
        'overweave_disk_used_ratio{host="a"} 0.93',
    } < {*format_monitor_metrics(state).splitlines()}
