"""Tasks, options and hosts complete, in a real bash, zsh and fish too."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from overweave.cli.shell import completion

ROOT = Path(__file__).parents[4]
BIN_DIR = Path(sys.executable).parent


@pytest.fixture
def fleet(tmp_path):
    file = tmp_path / "fleet.yml"
    file.write_text("hosts: {web1: , web2: , db: }\n")
    return str(file)


@pytest.mark.parametrize(
    ("typed", "becomes"),
    [
        ("fab -H", ["web1", "web2", "db"]),
        ("fab --hosts", ["web1", "web2", "db"]),
        ("fab status -H w", ["web1", "web2", "db"]),
        ("fab -H web1,", ["web1,web2", "web1,db"]),
        ("fab -H db,web2,w", ["db,web2,web1"]),
        ("fab -H web1", []),  # the next word begins, as far as a shell tells
        ("fab -H web1,db sta", []),
        ("fab", []),
        ("", []),
    ],
)
def test_hosts_option_completes_remaining_host_names(fleet, typed, becomes):
    words = typed.split()
    assert (
        completion.complete_hosts([*words[:1], "--inventory", fleet, *words[1:]] if words else []) == becomes
    )


@pytest.mark.parametrize(
    "text",
    ["hosts: [web1, web2]", "hosts: [me@web1, web2]", "web1\nweb2", '{"all": {"hosts": ["web1", "web2"]}}'],
)
def test_hosts_complete_from_every_form_of_inventory(tmp_path, text):
    (file := tmp_path / "hosts").write_text(text)
    assert completion.complete_hosts(["fab", "--inventory", str(file), "-H"]) == ["web1", "web2"]


def test_missing_inventory_yields_no_completions(tmp_path):
    assert completion.complete_hosts(["fab", "--inventory", str(tmp_path / "none.yml"), "-H"]) == []


BASH_SCRIPT = """\
eval "$({program} --print-completion-script bash)"
typed() {{
    COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMPREPLY=()
    _complete_{program} "$1" "${{@: -1}}" "${{@: -2:1}}"
    echo "${{COMPREPLY[@]}}"
}}
typed {program} val
typed {program} networks --tr
typed {program} -H ''
typed {program} -H web1,w
typed {program} -H web1 vali
typed {program} lab.run web1 -- "'"
"""


@pytest.fixture
def shell(fleet, tmp_path):
    """A function that runs a shell in the repository with a temporary home directory and returns its
    output."""

    def run(*words):
        variables = {
            "PATH": f"{BIN_DIR}:{os.environ['PATH']}",
            "OVERWEAVE_INVENTORY": fleet,
            "HOME": str(tmp_path),
            "TERM": "xterm",
        }
        done = subprocess.run(
            words, env=variables, cwd=ROOT, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout

    return run


@pytest.mark.parametrize("program", ["fab", "overweave"])
def test_bash_completes_tasks_options_and_hosts(shell, program):
    shown = shell("bash", "-c", BASH_SCRIPT.format(program=program)).splitlines()
    assert shown == ["validate-overlay", "--tree", "web1 web2 db", "web1,web2", "validate-overlay", ""]


ZSHRC = """\
autoload -Uz compinit && compinit -D -u
eval "$(fab --print-completion-script zsh)"
zle-line-init() {
    for BUFFER in 'fab val' 'fab networks --tr' 'fab -H web1,w'; do
        CURSOR=$#BUFFER
        zle expand-or-complete
        print -r -- "$BUFFER" >> $HOME/lines
    done
    exit
}
zle -N zle-line-init
"""
"""A .zshrc that completes each line as if Tab were pressed. The line editor needs a terminal, which `script`
provides."""


def test_zsh_completes_tasks_options_and_hosts(shell, tmp_path):
    (tmp_path / ".zshrc").write_text(ZSHRC)
    shell("script", "-qec", "zsh -i", "/dev/null")
    assert (tmp_path / "lines").read_text().splitlines() == [
        "fab validate-overlay ",
        "fab networks --tree ",
        "fab -H web1,web2 ",
    ]


FISH_SCRIPT = """\
fab --print-completion-script fish | source
for typed in 'fab val' 'fab networks --tr' 'fab -H web1,w'
    complete --do-complete $typed
end
"""


def test_fish_completes_tasks_options_and_hosts(shell):
    shown = shell("fish", "--no-config", "-c", FISH_SCRIPT).splitlines()
    assert shown == ["validate-overlay", "--tree", "web1,web2"]
