"""Files are replaced as a whole, or left as they were."""

from __future__ import annotations

import pytest

from overweave.core.files import check_file_writable, write_atomically


def test_atomic_write_replaces_file_without_leftovers(tmp_path):
    write_atomically(tmp_path / "new/file", "old", 0o600)
    write_atomically(tmp_path / "new/file", "new", 0o600)
    assert (tmp_path / "new/file").read_text() == "new"
    assert (tmp_path / "new/file").stat().st_mode & 0o777 == 0o600
    assert [path.name for path in (tmp_path / "new").iterdir()] == ["file"]


def test_failed_atomic_write_keeps_old_file_without_leftovers(tmp_path):
    (tmp_path / "file").write_text("old")
    with pytest.raises(UnicodeEncodeError):
        write_atomically(tmp_path / "file", "\ud800")
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("file", "old")]


def test_writability_check_detects_bad_paths_and_changes_nothing(tmp_path):
    (tmp_path / "old").write_text("old")
    check_file_writable(tmp_path / "file")
    check_file_writable(tmp_path / "old")
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("old", "old")]
    with pytest.raises(FileNotFoundError):
        check_file_writable(tmp_path / "nowhere/file")
    with pytest.raises(NotADirectoryError):
        check_file_writable(tmp_path / "old/file")
    with pytest.raises(OSError, match="File name too long"):
        check_file_writable(tmp_path / ("x" * 254))
