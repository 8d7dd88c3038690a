"""Tests that templates are rendered completely or raise an error."""

from __future__ import annotations

import jinja2
import pytest

from overweave.core.render import render_template


def test_missing_template_value_raises():
    with pytest.raises(jinja2.UndefinedError, match="'environment' is undefined"):
        render_template("backends/cluster_store/docker.service.conf.j2", exec_start="/usr/bin/dockerd")


def test_template_values_are_not_html_escaped():
    text = render_template(
        "backends/cluster_store/docker.service.conf.j2",
        exec_start="/x '<&>\"'",
        flags=("--a=<b>",),
        environment="/e",
    )
    assert "ExecStart=/x '<&>\"' --a=<b>\n" in text
