"""Which real trees of processes count as a proxy."""

import contextlib
import os
import shlex
import shutil
import signal
import subprocess

import pytest

from overweave.agent.model.record_format import make_empty_record
from overweave.agent.runtime.detour_clients import ClientJudge, Tenant, group_by_namespace

pytestmark = pytest.mark.kernel
PLACEMENT = make_empty_record()["placement"] | {"detour_clients": ["api"], "detour_exceptions": ["edge"]}


@pytest.fixture
def start(tmp_path):
    """Return a function that starts a shell with children of some names, as a tenant of project shop."""

    def start_tenant(*programs, service="front", library=""):
        for name in programs:
            (tmp_path / name).symlink_to("/bin/sh")
        script = "".join(f"{shlex.quote(str(tmp_path / n))} -c 'echo; sleep 600; :' & " for n in programs)
        environment = {"PATH": os.defpath}
        if library:
            with open("/proc/self/maps") as maps:
                (libm, *_) = (line.split()[-1] for line in maps if "/libm.so" in line)
            environment["LD_PRELOAD"] = shutil.copy(libm, tmp_path / library)
        shell = subprocess.Popen(
            ("sh", "-c", f"{script} wait"), stdout=subprocess.PIPE, env=environment, start_new_session=True
        )
        stack.enter_context(shell)
        stack.callback(os.killpg, shell.pid, signal.SIGKILL)
        for _ in programs:
            shell.stdout.readline()
        return Tenant("shop", service, shell.pid)

    with contextlib.ExitStack() as stack:
        yield start_tenant


@pytest.mark.parametrize(
    ("containers", "proxy"),
    [
        ([["nginx"]], "nginx"),
        ([["nginx", "docker-gen", "docker-entrypoint.sh"]], "nginx"),
        ([["varnishd", "cache-main"]], "varnishd"),
        ([["pause"], ["envoy"]], "envoy"),
        ([["nginx", "php-fpm"]], ""),
        ([["haproxy"], ["redis-sentinel"]], ""),
        ([["haproxy", "a) b"]], ""),
        ([["tini"]], ""),
    ],
)
def test_namespace_is_a_proxy_only_if_nothing_else_there_calls(start, containers, proxy):
    assert ClientJudge({}.get).find_proxy([start(*programs) for programs in containers]) == proxy


@pytest.mark.parametrize(
    ("library", "proxy"), [("mod_proxy.so", "apache2"), ("libphp8.2.so", ""), ("mod_wsgi.so-3.11", "")]
)
def test_apache_with_an_interpreter_is_an_application(start, library, proxy):
    assert ClientJudge({}.get).find_proxy([start("apache2", library=library)]) == proxy


@pytest.mark.parametrize(
    ("program", "library", "proxy"),
    [
        ("openresty", "libluajit-5.1.so.2", "openresty"),
        ("openresty-debug", "libluajit-5.1.so.2", "openresty-debug"),
        ("openresty", "libperl.so.5.36", ""),
        ("nginx", "libluajit-5.1.so.2", ""),
    ],
)
def test_only_openresty_has_lua_without_being_an_application(start, program, library, proxy):
    assert ClientJudge({}.get).find_proxy([start(program, library=library)]) == proxy


def test_namespace_with_a_container_that_can_not_be_seen_is_no_proxy(start):
    assert ClientJudge({}.get).find_proxy([start("nginx"), Tenant("", "", 0)]) == ""


@pytest.mark.parametrize(
    ("service", "program", "takes"),
    [("front", "caddy", True), ("front", "node", False), ("api", "node", True), ("edge", "caddy", False)],
)
def test_inventory_adds_a_client_and_exempts_a_proxy(start, service, program, takes):
    assert ClientJudge({"shop": PLACEMENT}.get).takes_detours([start(program, service=service)]) == takes


def test_containers_that_join_a_namespace_are_its_tenants():
    modes = {"pod": "net", "db": "container:pod-id", "backup": "container:db", "other": "net"}
    entries = [
        {"Id": f"{n}-id", "Names": [f"/{n}"], "HostConfig": {"NetworkMode": m}} for n, m in modes.items()
    ]
    assert group_by_namespace(entries) == {"pod-id": entries[:3], "other-id": entries[3:]}
