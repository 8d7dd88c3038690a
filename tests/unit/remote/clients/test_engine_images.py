"""Tests how images get into an engine, against one that answers as moby does: it reports errors in the body,
after the status 200."""

from __future__ import annotations

import gzip
import hashlib
import http.server
import io
import json
import socket
import subprocess
import tarfile
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import parse_qs, urlsplit

import pytest
from tests.contract.oci import COMMON, layers_for, layout, tar_of

from overweave.core.errors import EngineError, UsageError
from overweave.core.model import Access, Archive, Host
from overweave.remote.clients.engine import EngineApi
from overweave.remote.clients.image_archive import architectures

HEX = "3a" * 32
FULL = "write /var/lib/docker/tmp/GetImageBlob1: no space left on device"


@dataclass
class State:
    """``images`` are those that the engine lists. ``registry``: what it can pull, as (repository, tag or
    digest). ``fails`` is the error with which a pull, a load or an import ends. ``deprecated``: it is also
    in the field that API 1.48 has deprecated."""

    images: list[dict] = field(default_factory=list)
    registry: set[tuple[str, str]] = field(
        default_factory=lambda: {("busybox", v) for v in ("1.36", "latest", f"sha256:{HEX}")}
    )
    fails: str = ""
    deprecated: bool = True
    loaded: list[dict] = field(default_factory=list)
    asked: list[str] = field(default_factory=list)


class Engine(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    state: State

    def log_message(self, *words):
        pass

    def reply(self, *answers, chunked=False):
        self.send_response(200)
        lines = [json.dumps(answer).encode() + b"\r\n" for answer in answers]
        if not chunked:
            self.send_header("Content-Length", str(sum(map(len, lines))))
            self.end_headers()
            self.wfile.write(b"".join(lines))
            return
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for line in (*lines, b""):
            self.wfile.write(b"%x\r\n%b\r\n" % (len(line), line))

    def body(self):
        text = b""
        while size := int(self.rfile.readline(), 16):
            text += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return tarfile.open(fileobj=io.BytesIO(text))

    def do_GET(self):
        if self.path == "/_ping" or self.path.endswith("/version"):
            self.reply({"ApiVersion": "1.41", "Arch": "arm64"})
        elif self.path == "/v1.41/distribution/busybox:1.36/json":
            self.reply({"Platforms": [{"architecture": name} for name in ("amd64", "unknown", "arm64")]})
        else:
            assert urlsplit(self.path).path == "/v1.41/images/json"
            self.reply(self.state.images)

    def do_POST(self):
        self.state.asked.append(self.path)
        url = urlsplit(self.path)
        given = {key: value for key, (value,) in parse_qs(url.query).items()}
        begun = {"status": "Pulling from library/busybox", "id": given.get("tag")}
        if url.path == "/v1.41/images/load":
            with self.body() as tar:
                (saved,) = json.load(tar.extractfile("manifest.json"))
                files = {name: tar.extractfile(name).read() for name in (saved["Config"], *saved["Layers"])}
            self.state.loaded.append({"files": files, **saved})
            begun = {"stream": f"Loaded image: {saved['RepoTags'][0]}\n"}
            self.list(RepoTags=saved["RepoTags"])
        elif "fromSrc" in given:
            self.body().close()
            self.list(RepoTags=[f"{given['repo']}:{given['tag']}"])
        elif (given["fromImage"], given["tag"]) in self.state.registry:
            digest = ":" in given["tag"]
            name = f"{given['fromImage']}{'@' if digest else ':'}{given['tag']}"
            self.list(**({"RepoDigests": [name]} if digest else {"RepoTags": [name]}))
        error = {"errorDetail": {"message": self.state.fails}}
        error |= {"error": self.state.fails} if self.state.deprecated else {}
        self.reply(begun, *([error] if self.state.fails else []), chunked=True)

    def list(self, **names):
        if not self.state.fails:
            self.state.images.append({"Id": f"sha256:{HEX}", "RepoTags": None, "RepoDigests": None} | names)


@pytest.fixture
def server():
    return State()


@pytest.fixture
def engine(server):
    def connect():
        near, far = socket.socketpair()

        def serve():
            with far, suppress(ConnectionError):
                type("One", (Engine,), {"state": server})(far, ("", 0), None)

        threading.Thread(target=serve, daemon=True).start()
        return near

    client = EngineApi(connect, Host("web1", Access("10.0.0.1")))
    yield client
    client.hang_up()


def load(engine, image, archive):
    progress = []
    engine.load_image(image, archive, lambda done, size: progress.append((done, size)))
    assert progress[-1][0] == progress[-1][1]


def test_the_engine_says_for_which_architectures_a_registry_has_an_image(engine):
    assert engine.find_in_registry("docker.io/library/busybox:1.36") == {"amd64", "arm64"}


@pytest.mark.parametrize("deprecated", [True, False])
def test_a_pull_that_fails_after_it_began_is_an_error(engine, server, deprecated):
    server.fails, server.deprecated = FULL, deprecated
    with pytest.raises(EngineError) as caught:
        engine.pull_image("busybox:1.36")
    assert caught.value.message == f"pulling image busybox:1.36: {FULL}"


def test_a_pull_that_brings_nothing_is_an_error(engine, server):
    server.registry = set()
    with pytest.raises(EngineError) as caught:
        engine.pull_image("busybox:1.36")
    assert caught.value.message == (
        "pulling image busybox:1.36: it ended without an error, but the engine does not list the image"
    )


@pytest.mark.parametrize(
    "image",
    [
        "busybox",
        "busybox:1.36",
        "docker.io/library/busybox:1.36",
        f"busybox@sha256:{HEX}",
        f"docker.io/busybox:1.36@sha256:{HEX}",
    ],
)
def test_an_image_is_pulled_by_any_of_its_names(engine, image):
    engine.pull_image(image)


def tar(path, files):
    path.write_bytes(tar_of(files))
    return Archive(path)


@pytest.mark.parametrize("listed", ["busybox:1.36", "docker.io/library/busybox:1.36"])
@pytest.mark.parametrize("image", ["busybox:1.36", "docker.io/library/busybox:1.36"])
def test_an_archive_may_call_its_image_by_any_name(engine, tmp_path, listed, image):
    manifest = json.dumps([{"Config": "c", "RepoTags": [listed], "Layers": []}]).encode()
    load(engine, image, tar(tmp_path / "x.tar", {"c": b"{}", "manifest.json": manifest}))


def test_a_root_file_system_becomes_an_image_by_any_of_its_names(engine, server, tmp_path):
    archive = tar(tmp_path / "x.tar", {"./bin/sh": b"#"})
    load(engine, "docker.io/library/busybox", archive)
    server.fails = FULL
    with pytest.raises(EngineError) as caught:
        load(engine, "busybox", archive)
    assert caught.value.message == f"loading image busybox: {FULL}"


@pytest.mark.parametrize("name", ["", "1.36", "busybox:1.36", "docker.io/library/busybox:1.36"])
@pytest.mark.parametrize("platforms", [["arm64"], ["amd64", "arm64"]])
def test_an_oci_layout_is_loaded_in_the_form_that_every_engine_reads(
    engine, server, tmp_path, name, platforms
):
    load(engine, "busybox:1.36", layout(tmp_path / "x.tar", *platforms, name=name))
    (saved,) = server.loaded
    assert saved["RepoTags"] == ["busybox:1.36"]
    assert json.loads(saved["files"][saved["Config"]])["architecture"] == "arm64"
    first, second = (saved["files"][layer] for layer in saved["Layers"])
    assert [gzip.decompress(first), second] == layers_for("arm64")


def test_a_folder_with_a_layout_is_loaded_once_it_is_packed(engine, server, tmp_path):
    (tmp_path / "folder").mkdir()
    packed = layout(tmp_path / "x.tar", "arm64").path
    subprocess.run(["tar", "-xf", packed, "-C", tmp_path / "folder"], check=True)
    subprocess.run(["tar", "-cf", tmp_path / "folder.tar", "-C", tmp_path / "folder", "."], check=True)
    load(engine, "busybox:1.36", Archive(tmp_path / "folder.tar"))
    assert server.loaded[0]["RepoTags"] == ["busybox:1.36"]


SAVE = "create it with `docker save -o x.tar busybox:1.36`"


@pytest.mark.parametrize(
    ("make", "said"),
    [
        (lambda path: layout(path, "arm64", name="nginx:1"), " does not contain busybox:1.36"),
        (
            lambda path: layout(path, "amd64", "s390x"),
            ": it has busybox:1.36 for amd64, s390x, and the host needs arm64",
        ),
        (
            lambda path: layout(path, "arm64", lacks=COMMON),
            f": it is an OCI layout, but lacks blobs/sha256/{hashlib.sha256(COMMON).hexdigest()}",
        ),
        (
            lambda path: tar(path, {"oci-layout": b"", "index.json": b"{}"}),
            ": its list of images can't be read: KeyError: 'manifests'",
        ),
        (
            lambda path: tar(path, {"rootfs/bin/sh": b"#"}),
            " has neither an image nor the root file system of one: it has no folder `bin` or `usr/bin` with "
            "programs",
        ),
    ],
)
def test_an_archive_without_the_image_is_refused_before_it_is_sent(engine, server, tmp_path, make, said):
    with pytest.raises(UsageError) as caught:
        load(engine, "busybox:1.36", make(tmp_path / "x.tar"))
    assert str(caught.value) == f"image archive {tmp_path}/x.tar{said}\n  -> {SAVE}"
    assert server.asked == []


def test_an_image_with_a_digest_comes_from_no_archive(engine, server, tmp_path):
    image = f"busybox:1.36@sha256:{HEX}"
    with pytest.raises(UsageError) as caught:
        load(engine, image, layout(tmp_path / "x.tar", "arm64"))
    assert caught.value.message.endswith(
        f"x.tar can't provide {image}: engines know digests only of images that they pulled"
    )
    assert caught.value.hint == "name the image by a tag, such as busybox:1.36"
    assert server.asked == []


def saved(config):
    manifest = json.dumps([{"Config": "c", "RepoTags": ["busybox:1.36"], "Layers": []}]).encode()
    return {"manifest.json": manifest, "c": json.dumps(config).encode()}


def elf(order, machine):
    return b"\x7fELF\2" + order + bytes(12) + machine


@pytest.mark.parametrize(
    ("files", "found"),
    [
        (saved({"architecture": "arm64"}), {"arm64"}),
        (saved({}), set()),
        ({"bin/script": b"#!", "bin/sh": elf(b"\1", b"\xb7\0")}, {"arm64"}),
        ({"bin/sh": elf(b"\2", b"\0\x16")}, {"s390x"}),
        ({"bin/sh": b"#"}, set()),
    ],
)
def test_an_archive_says_its_architecture(tmp_path, files, found):
    assert architectures("busybox:1.36", tar(tmp_path / "x.tar", files)) == found


def test_what_containerd_saves_serves_each_architecture_that_it_had_pulled(engine, server, tmp_path):
    with tarfile.open(layout(tmp_path / "x.tar", "amd64", "arm64", "s390x").path) as whole:
        files = {member.name: whole.extractfile(member).read() for member in whole}
    of_s390x = hashlib.sha256(gzip.compress(layers_for("s390x")[0], mtime=0)).hexdigest().encode()
    pulled = {name: data for name, data in files.items() if of_s390x not in data}
    archive = tar(tmp_path / "x.tar", saved({"architecture": "amd64"}) | pulled)
    assert architectures("busybox:1.36", archive) == {"amd64", "arm64"}
    load(engine, "busybox:1.36", archive)
    (loaded,) = server.loaded
    assert json.loads(loaded["files"][loaded["Config"]])["architecture"] == "arm64"
