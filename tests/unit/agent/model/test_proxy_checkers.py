"""Which test a proxy gets, and when its result stops a release. The outputs are those of Debian 12."""

from __future__ import annotations

import pytest

from overweave.agent.model.programs import PROXY_PROCESSES
from overweave.agent.model.proxy_checkers import (
    CHECKERS,
    Probe,
    Trial,
    choose_probe,
    find_complaint,
    has_checker,
    is_mistake,
    may_come,
)

PASSED = Trial(has_passed=True, is_like_start=True)
TYPO = 'unknown directive "lisen" in /etc/nginx/nginx.conf:4'
NO_CERTIFICATE = 'cannot load certificate "/certs/a.pem": BIO_new_file() failed (No such file or directory)'
NO_LOG = 'open() "/var/log/nginx/access.log" failed (30: Read-only file system)'


def test_each_checker_belongs_to_a_known_proxy_and_busybox_has_none():
    assert CHECKERS.keys() <= PROXY_PROCESSES
    assert has_checker("httpd", ["httpd-foreground"])
    assert not has_checker("httpd", ["httpd", "-f", "-h", "/www"])
    assert not has_checker("traefik", ["traefik"])


@pytest.mark.parametrize(
    ("program", "entry_point", "command", "probe"),
    [
        ("nginx", "/start.sh", "nginx -c /my.conf", ("/start.sh", "nginx -c /my.conf -t", True)),
        ("nginx", "/usr/sbin/nginx", "-c /my.conf", ("/usr/sbin/nginx", "-c /my.conf -t", True)),
        ("nginx", "/start.sh", "sh -c renew&nginx", ("nginx", "-t", False)),
        ("haproxy", "", "haproxy -f /a.cfg", ("haproxy", "-f /a.cfg -c", True)),
        ("haproxy", "docker-entrypoint.sh", "-f /a.cfg", ("docker-entrypoint.sh", "-f /a.cfg -c", True)),
        ("haproxy", "", "haproxy -- /a.cfg /b.cfg", ("haproxy", "-c -- /a.cfg /b.cfg", True)),
        ("nginx", "/bin/sh", "-c renew&nginx", ("nginx", "-t", False)),
        ("openresty", "", "/usr/bin/openresty -c /a", ("/usr/bin/openresty", "-c /a -t", True)),
        ("caddy", "", "caddy run -r -w -c /a", ("caddy", "validate -c /a", True)),
        ("caddy", "", "caddy run --watch --config /a", ("caddy", "validate --config /a", True)),
        ("caddy", "", "caddy docker-proxy", ("caddy", "validate --config /etc/caddy/Caddyfile", False)),
        ("httpd", "", "httpd-foreground", ("httpd-foreground", "-t", True)),
    ],
)
def test_the_test_has_the_options_of_the_start_and_runs_no_script_that_would_serve(
    program, entry_point, command, probe
):
    expected = Probe(probe[0].split(), probe[1].split(), probe[2])
    assert choose_probe(program, entry_point.split(), command.split()) == expected


@pytest.mark.parametrize(
    ("program", "output", "complaint"),
    [
        ("nginx", f"2027/01/06 05:45:07 [emerg] 1#1: {TYPO}\nnginx: [emerg] {TYPO}\ntest failed\n", TYPO),
        ("nginx", "exec: nginx: not found\n", ""),
        ("haproxy", "[NOTICE]   (1) : version\n[ALERT]    (1) : unknown keyword\n", "unknown keyword"),
        ("caddy", '{"level":"info"}\nError: Caddyfile:2: bad\n', "Error: Caddyfile:2: bad"),
        (
            "apache2",
            "AH00526: Syntax error on line 3 of a:\nBad\n",
            "AH00526: Syntax error on line 3 of a:\nBad",
        ),
        ("httpd", "AH00558: httpd: Could not reliably determine the name\nSyntax OK\n", ""),
    ],
)
def test_a_complaint_is_the_proxys_own_message_once(program, output, complaint):
    assert find_complaint(program, output) == complaint


@pytest.mark.parametrize(
    ("new", "old", "is_refused"),
    [
        (Trial(False, TYPO, True, False), PASSED, True),
        (Trial(False, TYPO, True, True), Trial(False, NO_LOG, True, True), True),
        (Trial(False, TYPO, True, True), Trial(), True),
        (Trial(False, NO_CERTIFICATE, True, True), PASSED, True),
        (Trial(False, TYPO, False, False), Trial(has_passed=True), True),
        # A job of the release may make the file.
        (Trial(False, NO_CERTIFICATE, True, False), PASSED, False),
        (Trial(False, NO_LOG, True, True), PASSED, False),
        # The checker is missing, or has run out of time.
        (Trial(False, "", True, True), PASSED, False),
        # The proxy runs with this very line.
        (Trial(False, TYPO, True, True), Trial(False, TYPO.replace("4", "12"), True, True), False),
        # A script may render the settings.
        (Trial(False, TYPO, False, False), Trial(False, "unexpected end of file"), False),
        (Trial(False, TYPO, False, False), PASSED, False),
    ],
)
def test_only_a_failure_that_a_start_would_repeat_stops_a_release(new, old, is_refused):
    assert is_mistake(new, old) is is_refused


def test_the_names_of_replicas_and_members_may_come_and_a_misspelt_one_does_not():
    names = ["api", "API", "shop-api-2", "api-1", "api.shop_default", "ap", "apis", "api-old"]
    assert [name for name in names if may_come(name, "shop", ["api", "proxy"])] == names[:5]
