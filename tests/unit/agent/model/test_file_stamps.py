"""The cache of digests never hides a change."""

from __future__ import annotations

import os
import time

import pytest

from overweave.agent.model.file_stamps import DigestCache
from overweave.lab.waiting import wait_for


def note_and_reopen(folder, file):
    cache = DigestCache(str(folder / "cache"))
    cache.note(file.stat(), "digest")
    cache.save()
    return DigestCache(str(folder / "cache"))


def test_digest_is_kept_only_for_a_settled_file_and_lost_by_a_change_that_keeps_size_and_time(tmp_path):
    (file := tmp_path / "file").write_text("one")
    before = file.stat()
    cache = DigestCache(str(tmp_path / "cache"))
    cache.note(before, "digest")
    cache.save()
    assert time.time() > before.st_ctime + 2 or not (tmp_path / "cache").exists()
    wait_for(lambda: note_and_reopen(tmp_path, file).recall(file.stat()), 10, "a settled file")
    assert (tmp_path / "cache").stat().st_mode & 0o077 == 0
    file.write_text("two")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert DigestCache(str(tmp_path / "cache")).recall(file.stat()) == ""


@pytest.mark.parametrize("content", [b"", b"{", b"N", b"\xff" * 50])
def test_damaged_cache_is_empty(tmp_path, content):
    (cache := tmp_path / "cache").write_bytes(content)
    assert DigestCache(str(cache)).recall(cache.stat()) == ""
