"""The tables of the decision about data are those of the manual, and the options reach them as typed."""

import re
from pathlib import Path

import pytest
from tests.unit.inventory.test_compose import MAIN
from tests.unit.projects.test_up_plan import SHOP, read_files

from overweave.cli.report.stranded import replace_places
from overweave.cli.shell.habits import normalise_arguments
from overweave.core.compose import ComposeSource
from overweave.core.errors import UsageError
from overweave.projects.change.answers import read_choices
from overweave.projects.change.model import Change, Checkout, Instructions
from overweave.projects.data.rules import ACTIONS, ANSWERS, Answer, Situation
from overweave.projects.planning.intent import Cause
from overweave.projects.reading.read import Reading

PAGE = (Path(__file__).parents[3] / "docs/reference/data.md").read_text()


def read_table(corner):
    head, _, *rows = re.search(rf"(?m)^\| {corner} \|.*\n(\|.*\n)+", PAGE)[0].splitlines()
    titles, *rows = ([cell.strip() for cell in row.split("|")[1:-1]] for row in (head, *rows))
    return {
        row[0]: {t.strip("`"): cell for t, cell in zip(titles[1:], row[1:], strict=True) if cell}
        for row in rows
    }


def test_manual_has_the_answers_for_each_situation():
    assert read_table("the service") == {
        situation.value: {answer.value: "yes" for answer in answers if answer is not Answer.NONE}
        for situation, answers in ANSWERS.items()
        if situation is not Situation.FINE
    }


def test_manual_has_the_action_for_each_answer():
    assert read_table("the host has") == {
        found.value: {
            answer.value: action.value for answer, action in zip(Answer, row, strict=True) if action
        }
        for found, row in ACTIONS.items()
    }


@pytest.fixture
def choose(tmp_path):
    text = SHOP.replace('"x:$TAG",', 'x, volumes: ["./www:/www"],')
    shop = read_files(tmp_path, {MAIN: text, ".env": "PASSWORD=x", "www/a": ""})

    def read(placed=(), separate=(), **options):
        checkout = Checkout(ComposeSource(tmp_path, separate_data=separate), Reading(), shop)
        change = Change(Cause(), [checkout], Instructions(**options))
        return read_choices(change, [shop], {shop.name: dict.fromkeys(placed, "a")})[shop.name]

    return read


def test_leave_data_covers_the_placed_services_and_their_ties_or_else_all(choose):
    assert choose(["db"], leave_data=True).services[Answer.LEAVE] == {"db", "backup"}
    assert choose(leave_data=True).services[Answer.LEAVE] == {"db", "backup", "api"}


def test_move_of_all_data_yields_to_an_option_that_names_its_service(choose):
    assert choose(move_data=["*"], use_data=["db"]).list_answers(["db"]) == {Answer.USE}


def test_paths_are_relative_to_the_project_however_they_are_typed(choose, tmp_path):
    assert choose(replace_files=["./www/", f"{tmp_path}/My Shop/www/a"]).replaced_paths == ["www", "www/a"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"use_data": ["dbb"]}, "--use-data: there is no active service 'dbb'"),
        ({"delete_files": ["wwww"]}, "--delete-files: no service mounts 'wwww'"),
        ({"separate": ("cache",)}, "`separate_data:` names cache"),
    ],
)
def test_wrong_name_is_refused_with_its_option(choose, options, message):
    with pytest.raises(UsageError, match=message):
        choose(**options)


@pytest.mark.parametrize("after", [[], ["--yes"], ["check"]])
def test_move_data_needs_no_value(after):
    assert normalise_arguments(["up", "--move-data", *after], {"up", "check"}) == [
        "up",
        "--move-data=*",
        *after,
    ]


def test_way_back_replaces_only_the_places_of_the_moving_services():
    words = ["overweave", "up", "--place", "shop/db=b", "--place=web=a", "--place=db=b", "--move-data"]
    assert (
        " ".join(replace_places(words, {"db": "c"})) == "overweave up --place web=a --move-data --place db=c"
    )
