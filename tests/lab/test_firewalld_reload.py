"""Detection of direct rules in a real firewalld. If it has any, a reload deletes Docker's rules."""

from __future__ import annotations

import pytest

from overweave.remote.facts.net.firewalld_reload import FirewalldReloadFacts, question

pytestmark = [pytest.mark.lab, pytest.mark.long]


def test_direct_rules_are_detected_without_starting_firewalld(clean):
    def ask():
        return question.parse([clean.lab.host("host1").run(query.words) for query in question.queries])

    assert ask() == FirewalldReloadFacts()
    clean.do("host1", "! systemctl --quiet is-active firewalld || exit 1")
    clean.undo.append(lambda: clean.do("host1", "systemctl stop firewalld; systemctl restart docker"))
    clean.do("host1", "systemctl start firewalld; systemctl restart docker")
    assert ask() == FirewalldReloadFacts(), "the engine's own rules don't count"
    clean.do("host1", "firewall-cmd --direct --add-rule ipv4 filter INPUT 0 -p tcp --dport 9 -j ACCEPT")
    assert ask() == FirewalldReloadFacts(direct=True)
