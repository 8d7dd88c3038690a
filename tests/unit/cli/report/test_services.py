"""A proof of services, for people and for machines."""

from __future__ import annotations

import json
from dataclasses import replace

from tests.unit.backends.swarm.services.test_matrix import proof

from overweave.backends.swarm.services.matrix import MESH_PORT, VIRTUAL
from overweave.cli.report import services_data, services_text, text
from overweave.overlay.syn_verdicts import NotChecked

TOLD = """\
from  round robin  virtual address  host port  mesh port
a     ok           RED              ok         ok
b     ok           RED              ok         ok
6 of 8 paths to a service green on blue in 0.0 s
  RED a  virtual address: no answer
  RED b  virtual address: no answer
cause: the kernel of b has no IPVS, which virtual addresses and the routing mesh need: run `modprobe
ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host work without it
"""


def test_what_people_read(capsys):
    console = text.console()
    console.width = 104
    console.print(services_text.services(proof(kinds=(VIRTUAL,), without=("b",))))
    assert [line.rstrip() for line in capsys.readouterr().out.splitlines()] == TOLD.splitlines()


def test_a_path_that_could_not_be_checked_has_its_reason_and_is_not_green(capsys):
    checks = dict(proof().checks["a"]) | {MESH_PORT: NotChecked(detail="only IPv4")}
    result = replace(proof(), checks={"a": checks, "b": checks})
    text.console().print(services_text.services(result))
    assert "  not checked a, b  mesh port: only IPv4" in capsys.readouterr().out
    assert (result.green, result.red) == (False, ())


def test_what_machines_read():
    found = json.loads(json.dumps(services_data.services(proof(kinds=(VIRTUAL,), without=("b",)))))
    assert (found["kind"], found["green"], found["without_ipvs"]) == ("services", False, ["b"])
    assert found["checks"]["a"][VIRTUAL] == {"ok": False, "detail": "no answer"}
