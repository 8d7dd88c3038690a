"""A real firewalld says whether it has direct rules, with which a reload deletes Docker's."""

from __future__ import annotations

import pytest

from overweave.remote.facts.firewalld_reload import Reload, question

pytestmark = [pytest.mark.lab, pytest.mark.long]


def test_direct_rules_are_found_and_a_stopped_firewalld_is_not_started(clean):
    def ask():
        return question.parse([clean.lab.host("host1").run(query.words) for query in question.queries])

    assert ask() == Reload()
    clean.do("host1", "! systemctl --quiet is-active firewalld || exit 1")
    clean.undo.append(lambda: clean.do("host1", "systemctl stop firewalld; systemctl restart docker"))
    clean.do("host1", "systemctl start firewalld; systemctl restart docker")
    assert ask() == Reload(), "the engine's own rules don't count"
    clean.do("host1", "firewall-cmd --direct --add-rule ipv4 filter INPUT 0 -p tcp --dport 9 -j ACCEPT")
    assert ask() == Reload(direct=True)
