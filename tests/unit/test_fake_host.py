"""A test can't reach this machine's programs through the folder of a fake host."""

from __future__ import annotations

from tests.contract.fakes import FakeHost

from overweave.core.command import query
from overweave.core.model import Access, Host


def test_stub_takes_the_place_of_a_program_on_one_host_only(tmp_path):
    stubbed, plain = (FakeHost(Host(name, Access("10.0.0.1")), tmp_path / name) for name in "ab")
    # First, so that the next line can't write through a link.
    assert [path for path in tmp_path.rglob("*") if path.is_symlink()] == []
    stubbed.add_stub("dirname", "#!/bin/sh\necho stub\n")
    answers = [host.ask(query("dirname", "a/b"))[0].stdout for host in (stubbed, plain)]
    assert answers == ["stub\n", "a\n"]
