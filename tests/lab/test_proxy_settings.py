"""A proxy tests its new settings while it still runs, so that a typo in them reaches no visitor."""

from __future__ import annotations

import pytest
from benchmarks.debian_image import DebianImage
from tests.lab.blog import NGINX_SETTINGS, StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

pytestmark = pytest.mark.lab

NEW_SERVICE = """\
  search:
    image: IMAGE
    command: httpd -f
    stop_signal: KILL
    networks: {default: {aliases: [finder]}}
  nginx:
"""
RENDER = """\
#!/bin/sh -e
if [ "$1" = nginx ] && [ -f /template ]; then
  sed "s/@WORD@/$WORD/; s/@HOST@/$VIRTUAL_HOST/" /template > /etc/nginx/nginx.conf
fi
exec "$@"
"""
"""Like the entry point of nginx's own image, it renders templates only for nginx itself."""
APACHE_MODULES = ("mpm_prefork", "authz_core", "proxy", "proxy_http")
PROXIES = DebianImage(
    "proxies:1",
    ("nginx", "haproxy", "caddy", "apache2-bin"),
    (
        *("usr/sbin/nginx", "usr/sbin/haproxy", "usr/bin/caddy", "usr/sbin/apache2"),
        *(f"usr/lib/apache2/modules/mod_{name}.so" for name in APACHE_MODULES),
    ),
    folders={"var/lib/nginx": 0o755, "var/log/nginx": 0o755, "etc/nginx": 0o755},
    scripts={"usr/bin/render": RENDER},
    config={"Env": ["PATH=/usr/sbin:/usr/bin:/bin"], "Entrypoint": ["render"]},
)
COMPOSE = f"""\
x-proxy: &proxy {{image: "{PROXIES.name}", stop_signal: KILL}}
services:
  templated:
    <<: *proxy
    command: [nginx, -g, daemon off;]
    environment: {{WORD: "${{WORD}}", VIRTUAL_HOST: shop.example}}
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_OVERRIDE, SETGID, SETUID]
    volumes: ["./template:/template", "logs:/var/log/nginx"]
  scripted:
    <<: *proxy
    command: [sh, -c, "sleep 6h & nginx -g 'daemon off;'"]
    volumes: ["./nginx:/etc/nginx:ro"]
  haproxy:
    <<: *proxy
    command: haproxy -f /haproxy.cfg
    configs: [{{source: haproxy, target: /haproxy.cfg}}]
  caddy:
    <<: *proxy
    command: caddy run --config /Caddyfile --adapter caddyfile
    volumes: ["./Caddyfile:/Caddyfile"]
  apache:
    <<: *proxy
    command: apache2 -DFOREGROUND -d /tmp -f /apache.conf
    volumes: ["./apache.conf:/apache.conf:ro"]
volumes: {{logs: }}
configs: {{haproxy: {{file: haproxy.cfg}}}}
"""
FILES = {
    ".env": "WORD=listen\n",
    "template": "events {}\nhttp { server { server_name @HOST@; @WORD@ 80; } }\n",
    "nginx/nginx.conf": "events {}\nhttp { include /etc/nginx/*.site; }\n",
    "nginx/a.site": "server { listen 80; }\n",
    "haproxy.cfg": "listen site\n bind :80\n server local 127.0.0.1:81\n",
    "Caddyfile": ":80 {\n respond ok\n}\n",
    "apache.conf": "LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so\n"
    "ServerName site\nUser #1\nGroup #1\nPidFile /tmp/pid\nErrorLog /tmp/log\nListen 80\n",
}
TYPOS = [
    ("templated", ".env", "WORD=lisen\n", 'unknown directive "lisen"'),
    ("scripted", "nginx/b.site", "server { listen 81 }\n", 'unexpected "}" in /etc/nginx/b.site:1'),
    ("haproxy", "haproxy.cfg", FILES["haproxy.cfg"].replace("server", "sever"), "unknown keyword 'sever'"),
    ("haproxy", "haproxy.cfg", FILES["haproxy.cfg"].replace("127.0.0.1", "cady"), "address 'cady'"),
    ("caddy", "Caddyfile", FILES["Caddyfile"].replace("respond", "respnd"), "unrecognized directive: respnd"),
    ("apache", "apache.conf", FILES["apache.conf"].replace("Listen", "Lisen"), "Invalid command 'Lisen'"),
]


def assert_is_refused(project, service, message):
    with project.expect_restarts():
        refused = project.type("up", *project.hosts, "--yes")
    said = " ".join(refused.said.split())
    assert (refused.status, f"{service} rejects its new settings" in said, message in said) == (
        5,
        True,
        True,
    ), refused


def refuse_typos_of_nginx(blog):
    new_place = "location /search { proxy_pass http://finder; }\n        location / {"
    with_search = NGINX_SETTINGS.replace("location / {", new_place)
    with blog.watch("typos in nginx's settings"):
        blog.write({"nginx.conf": NGINX_SETTINGS.replace("listen", "lisen")})
        assert_is_refused(blog, "nginx", 'unknown directive "lisen" in /etc/nginx/nginx.conf:5')
        blog.write({"nginx.conf": NGINX_SETTINGS.replace("//wordpress", "//wordpres")})
        assert_is_refused(blog, "nginx", 'host not found in upstream "wordpres"')
        # The name of a service that is yet to start hides no later typo, and the release touches nothing.
        blog.write_release(2)
        blog.write({"compose.yaml": blog.make_compose_file().replace("  nginx:\n", NEW_SERVICE)})
        blog.write({"nginx.conf": with_search.replace("proxy_set_header", "proxy_set")})
        assert_is_refused(blog, "nginx", 'unknown directive "proxy_set"')
    blog.assert_no_call_has_failed()
    assert blog.on(1, "cat nginx.conf").strip() == NGINX_SETTINGS.strip()
    assert blog.on(1, "docker ps -aqf name=overweave-test; ls -d ../.state/*.run.* || :").strip() == ""
    blog.run("check").ok()

    compose = blog.make_compose_file().replace("  nginx:\n", NEW_SERVICE)
    blog.write(
        {"nginx.conf": with_search, "compose.yaml": compose.replace("[wordpress]", "[wordpress, search]")}
    )
    assert "test the new settings of nginx" in blog.run("up", "--yes").ok().err
    blog.assert_serves(2, {})


@pytest.mark.timeout(900)
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_a_typo_in_the_settings_of_nginx_gives_no_visitor_an_error(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = StandInBlog(bed)
        blog.start(f"--backend={backend}")
        refuse_typos_of_nginx(blog)


@pytest.mark.timeout(900)
def test_each_proxy_rejects_its_typo_and_accepts_a_sound_edit(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        PROXIES.load(bed.hosts[0])
        project = Project(bed, "edge")
        project.write({"compose.yaml": COMPOSE, **FILES})
        services = dict.fromkeys(service for service, *_ in TYPOS)
        project.up(*project.place(**dict.fromkeys(services, 1))).ok()
        for service, path, text, message in TYPOS:
            project.write({path: text})
            assert_is_refused(project, service, message)
            project.write({path: FILES.get(path, "")})

        project.write({path: f"{text}# edited\n" for path, text in FILES.items()})
        with project.expect_restarts(*(f"{service}@1" for service in services)):
            project.up().ok()
