"""A blog as vendors write it, with an editor and a visitor: WordPress behind nginx, and MariaDB.

Each service has a `container_name` and no health check. There is no inventory. nginx runs on host1, WordPress
on host2 and the database on host3, from where the editor and the visitor call.
"""

from __future__ import annotations

import json
import re
import shlex
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from benchmarks.stock_image import STOCK
from tests.lab.blog_images import MARIADB, SITE, WORDPRESS
from tests.lab.projects import Project

from overweave.lab.waiting import wait_for

UPLOADS = f"/{SITE}/wp-content/uploads"
COMPOSE = f"""\
services:
  db:
    image: {MARIADB.name}
    container_name: blog-db
    restart: unless-stopped
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: ${{DB_PASSWORD}}
      TZ: ${{DB_ZONE:-UTC}}
    volumes: ["db:/var/lib/mysql"]
  wordpress:
    build: wordpress
    container_name: blog-wordpress
    restart: unless-stopped
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: ${{DB_NAME:-wordpress}}
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${{DB_PASSWORD}}
    volumes: ["uploads:{UPLOADS}"]
    depends_on: [db]
  nginx:
    image: {STOCK.name}
    command: [nginx, -g, daemon off;]
    container_name: blog-nginx
    restart: unless-stopped
    ports: ["80:80"]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro"]
    depends_on: [wordpress]
volumes: {{db: , uploads: }}
"""
NGINX_SETTINGS = """\
events {}
http {
    access_log off;
    server {
        listen 80;
        location / {
            proxy_pass http://wordpress;
            proxy_set_header Host $http_host;
        }
    }
}
"""
VARIABLES = "DB_PASSWORD=only-in-the-lab\n"
PLUGIN = """\
$name = fn() => is_user_logged_in() && print('<p>release {number}</p>');
add_action('wp_footer', $name);
add_action('plugins_loaded', fn() => isset($_GET['brief']) && $name() && exit);
"""
"""For a brief page, WordPress starts and looks the login up in the database, but renders no theme. A busy
machine can't do that five times a second."""
VISITOR = """\
import re, signal, sys, threading, time, urllib.request
url, cookies = sys.argv[1:]
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
def call():
    began, request = time.time(), urllib.request.Request(url, headers={"Cookie": cookies})
    try:
        with urllib.request.urlopen(request, timeout=50) as page:
            result = re.search(r"<p>(release .*?)</p>", page.read().decode())[1]
    except Exception as error:
        result = repr(error)
    sys.stdout.write(f"{began} {time.time() - began} {result}\\n")
    sys.stdout.flush()
while True:
    threading.Thread(target=call).start()
    time.sleep(0.2)
"""
"""Each call has a thread, so that a slow one holds no other up. When it is stopped, it awaits them all."""


@dataclass(frozen=True)
class Call:
    """``result`` is the release that the page names, or the error."""

    began: float
    seconds: float
    result: str

    @property
    def failed(self):
        return not self.result.startswith("release ")


@dataclass
class Experience:
    """What the visitor has seen during an event."""

    calls: list[Call]

    @property
    def failures(self):
        return [call for call in self.calls if call.failed]

    @property
    def outage_seconds(self):
        """The time from the first failed call to the last."""
        return self.failures[-1].began - self.failures[0].began if self.failures else 0

    @property
    def longest_wait(self):
        return max(call.seconds for call in self.calls)

    def describe(self):
        within = f", within {self.outage_seconds:.1f} s" if self.failures else ""
        return (
            f"{len(self.failures)} of {len(self.calls)} calls failed{within}; "
            f"longest wait {self.longest_wait:.1f} s; "
            f"{list(dict.fromkeys(call.result for call in self.calls))}"
        )


class Blog(Project):
    """The project with Debian's programs."""

    images = (STOCK, WORDPRESS, MARIADB)
    """By host."""

    def __init__(self, bed):
        super().__init__(bed, "blog")
        self.url = f"http://{bed.hosts[0].address}"
        self.experiences = {}
        """Of each event that was watched."""

    def start(self, *options):
        """Deploy release 1, and set the site up."""
        for image, host in zip(self.images, self.bed.hosts, strict=False):
            image.load(host)
        self.write(
            {"compose.yaml": self.make_compose_file(), "nginx.conf": NGINX_SETTINGS, ".env": VARIABLES}
        )
        self.write_release(1)
        outcome = self.run("up", "--yes", *options, *self.place(nginx=1, wordpress=2, db=3)).ok()
        self.install()
        return outcome

    def run(self, task, *words):
        """Type a task in the project's folder, and print what the user sees."""
        outcome = self.type(task, *self.hosts, *words)
        print(f"$ overweave {task} {shlex.join(words)}\n{outcome.out}{outcome.err}", flush=True)
        return outcome

    def make_compose_file(self):
        return COMPOSE

    def write_release(self, number, *, throws=False, migration=""):
        """Write the application's code. ``migration`` is a command that its container runs at each start."""
        plugin = "throw new Exception('no prices');" if throws else PLUGIN.format(number=number)
        command = json.dumps(["sh", "-ec", f"{migration}\nexec start-wordpress"])
        self.write(
            {
                "wordpress/site.php": f"<?php {plugin}",
                "wordpress/Dockerfile": f"FROM {WORDPRESS.name}\n"
                f"COPY site.php /{SITE}/wp-content/mu-plugins/\n" + (f"CMD {command}\n" if migration else ""),
            }
        )

    def fetch(self, path, *options):
        """Call the site as the editor, whose cookies are kept."""
        words = ("curl", "-fsS", "-m", "120", "-b", "/run/cookies", "-c", "/run/cookies", *options)
        return self.bed.do("host3", shlex.join((*words, self.url + path)))

    def install(self):
        """Fill in WordPress's form for a new site, and log in."""
        self.fetch("/wp-admin/install.php", "--retry", "60", "--retry-delay", "2")
        password = "only-in-the-lab"
        form = (
            f"weblog_title=Blog&user_name=editor&admin_password={password}&admin_password2={password}"
            "&admin_email=editor@example.com&pw_weak=1"
        )
        assert "Success!" in self.fetch("/wp-admin/install.php?step=2", "-d", form)
        self.fetch("/wp-login.php", "-d", f"log=editor&pwd={password}")

    def publish(self, word):
        """Write a post, and upload a file, each with this word. Return the file's path in the site."""
        nonce = "-H", f"X-WP-Nonce: {self.fetch('/wp-admin/admin-ajax.php?action=rest-nonce')}"
        self.fetch("/?rest_route=/wp/v2/posts", *nonce, "-d", f"title={word}&status=publish")
        kind = "-H", "Content-Type: text/plain", "-H", f"Content-Disposition: attachment; filename={word}.txt"
        upload = json.loads(self.fetch("/?rest_route=/wp/v2/media", *nonce, *kind, "-d", word))
        return upload["source_url"].removeprefix(self.url)

    def assert_serves(self, number, uploads):
        """Require that this release runs, with the post and the file of each word in ``uploads``."""
        page = self.fetch("/")
        assert f"<p>release {number}</p>" in page
        assert {word: (word in page, self.fetch(path)) for word, path in uploads.items()} == {
            word: (True, word) for word in uploads
        }

    @contextmanager
    def watch(self, event):
        """Let the visitor call five times a second, with the editor's cookies, and note the `Experience`."""
        jar = self.bed.do("host3", "touch /run/cookies; cat /run/cookies")
        cookies = "; ".join(map("=".join, re.findall(r"(?m)\t(\S+)\t(\S+)$", jar)))
        visitor = shlex.join(("python3", "-c", VISITOR, f"{self.url}/?brief", cookies))
        self.bed.do(
            "host3",
            "systemd-run --quiet --collect --unit visitor -p Type=exec "
            f"-p RuntimeMaxSec=900 -p StandardOutput=truncate:/run/calls {visitor}",
        )
        try:
            self._await_call()
            yield
            self._await_call()
        finally:
            self.bed.do("host3", "systemctl stop visitor")
        self.experiences[event] = Experience(self._list_calls())
        print(f"{event}: {self.experiences[event].describe()}", flush=True)

    def assert_no_call_has_failed(self):
        """Print what the visitor has seen in each event, and require that it was no error."""
        report = "\n".join(f"{event}: {seen.describe()}" for event, seen in self.experiences.items())
        print(f"\n{report}", flush=True)
        assert not any(seen.failures for seen in self.experiences.values()), report

    def _list_calls(self):
        lines = Path(f"/proc/{self.bed.hosts[2].pid}/root/run/calls").read_text().split("\n")[:-1]
        fields = sorted(line.split(" ", 2) for line in lines)
        return [Call(float(began), float(seconds), result) for began, seconds, result in fields]

    def _await_call(self):
        now = time.time()
        wait_for(lambda: any(call.began > now for call in self._list_calls()), 60, "a call of the visitor")


STAND_IN_PAGE = """\
#!/bin/sh
{check}
posts=$(wget -qO- http://db/$WORDPRESS_DB_NAME) || fail "no database"
printf 'Content-Type: text/html\\r\\n\\r\\n%s<p>release {number}</p>' "$posts"
"""
FAIL = """fail() { echo "$1" >&2; printf 'Status: 500 Internal Server Error\\r\\n\\r\\n'; exit; }"""


class StandInBlog(Blog):
    """The same project and nginx, with busybox's web server in the places of WordPress and MariaDB."""

    images = (STOCK,)

    def make_compose_file(self):
        database = "image: IMAGE\n    command: httpd -f -h /var/lib/mysql\n    stop_signal: KILL"
        return COMPOSE.replace(f"image: {MARIADB.name}", database)

    def write_release(self, number, *, throws=False, migration=""):
        check = FAIL + ("\nfail 'no prices'" if throws else "")
        command = json.dumps(["sh", "-ec", f"{migration}\nsleep 2; exec httpd -f -h /{SITE}"])
        self.write(
            {
                "wordpress/index.cgi": STAND_IN_PAGE.format(check=check, number=number),
                "wordpress/Dockerfile": f"FROM IMAGE\nCOPY index.cgi /{SITE}/cgi-bin/\nSTOPSIGNAL KILL\n"
                f"CMD {command}\n",
            }
        )
        (self.folder / "wordpress/index.cgi").chmod(0o755)

    def install(self):
        self.on(3, "docker exec blog-db touch /var/lib/mysql/wordpress")

    def publish(self, word):
        self.on(3, f"docker exec blog-db sh -c 'echo {word} >> /var/lib/mysql/wordpress'")
        self.on(2, f"docker exec blog-wordpress sh -c 'printf {word} > {UPLOADS}/{word}.txt'")
        return f"/wp-content/uploads/{word}.txt"
