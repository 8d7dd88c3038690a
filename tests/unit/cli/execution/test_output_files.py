"""Tests of report files: unwritable paths are refused before the work, and files are replaced atomically."""

from __future__ import annotations

import json
import os
import stat
import threading

import pytest
from tests.unit.cli.report.fleets import make_fleet_proof, make_two_fault_proof

from overweave.cli.execution import options, output_files
from overweave.core.errors import UsageError


def capture_usage_error(**files):
    with pytest.raises(UsageError) as caught:
        output_files.wanted(**files)
    return str(caught.value)


def test_each_report_file_is_written_in_requested_format(tmp_path, capsys):
    files = {name: str(tmp_path / f"proof.{name}") for name in options.PROOF_REPORT_HELP}
    output_files.wanted(**files).show(make_two_fault_proof(25), changed=True)
    begins = {"json": "{", "junit": "<?xml ", "prometheus": "# HELP overweave_", "html": "<!DOCTYPE html>"}
    for name, begin in begins.items():
        assert (tmp_path / f"proof.{name}").read_text().startswith(begin)
    assert json.loads((tmp_path / "proof.json").read_text())["changed"] is True
    assert len(list(tmp_path.iterdir())) == 4, "and nothing is left beside them"
    assert "550 of 600 directed pairs green on overweave" in capsys.readouterr().out


@pytest.mark.parametrize("name", options.PROOF_REPORT_HELP)
def test_report_on_stdout_suppresses_text_output(name, tmp_path, capsys):
    result = output_files.wanted(**{name: "-"})
    assert result.on_stdout
    result.show(make_fleet_proof(3))
    out, err = capsys.readouterr()
    assert out.startswith(("{\n", "<?xml", "# HELP", "<!DOCTYPE"))
    assert "directed pairs green on overweave in" not in out
    assert err == ""


def test_two_reports_with_same_destination_are_refused(tmp_path):
    assert capture_usage_error(json="-", html="-") == (
        "--json and --html are both standard output\n  -> name a file for each"
    )
    (tmp_path / "link").symlink_to("x")
    assert capture_usage_error(junit=str(tmp_path / "x"), html=str(tmp_path / "link")) == (
        f"--junit and --html are both {tmp_path}/link\n  -> name a file for each"
    )


@pytest.mark.parametrize("name", options.PROOF_REPORT_HELP)
def test_unwritable_report_path_is_refused_up_front(name, tmp_path):
    (tmp_path / "file").write_text("old")
    for where, why in (
        ("nowhere/x", "No such file or directory"),
        ("file/x", "Not a directory"),
        (".", "Is a directory"),
        ("x" * 300, "File name too long"),
    ):
        path = f"{tmp_path}/{where}"
        assert (
            capture_usage_error(**{name: path})
            == f"--{name} {path}: {why}\n  -> name a file that can be written"
        )
    assert capture_usage_error(html="/proc/x") == (
        "--html /proc/x: No such file or directory\n  -> name a file that can be written"
    )
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_only_text_is_printed_without_report_options(capsys):
    result = output_files.wanted(json=None, junit=None, prometheus="", html=None)
    assert (dict(result.files), result.on_stdout) == ({}, False)
    result.show(make_fleet_proof(3))
    assert "6 of 6 directed pairs green on overweave" in capsys.readouterr().out


def test_report_path_that_becomes_unwritable_during_the_run_raises_usage_error(tmp_path):
    (tmp_path / "folder").mkdir()
    result = output_files.wanted(html=str(tmp_path / "folder/x"))
    (tmp_path / "folder").rmdir()
    with pytest.raises(UsageError, match=r"--html .*/folder/x: No such file or directory"):
        result.show(make_fleet_proof(3))


def test_writing_report_preserves_symlink_and_fifo(tmp_path):
    (tmp_path / "page").write_text("old")
    (tmp_path / "link").symlink_to("page")
    os.mkfifo(tmp_path / "pipe")
    result = output_files.wanted(html=str(tmp_path / "link"), prometheus=str(tmp_path / "pipe"))
    read = []
    reader = threading.Thread(target=lambda: read.append((tmp_path / "pipe").read_text()), daemon=True)
    reader.start()
    result.show(make_fleet_proof(3))
    reader.join(10)
    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "page").read_text().startswith("<!DOCTYPE html>")
    assert read[0].startswith("# HELP overweave_")
    assert stat.S_ISFIFO((tmp_path / "pipe").stat().st_mode)


def test_dry_run_allows_json_but_refuses_html_report(tmp_path):
    output_files.refuse_without_proof(output_files.wanted(json=str(tmp_path / "j")), "dry-run")
    with pytest.raises(UsageError) as caught:
        output_files.refuse_without_proof(output_files.wanted(html=str(tmp_path / "x")), "dry-run")
    assert str(caught.value) == ("--html needs a proof, and --dry-run makes none\n  -> leave one of them out")
