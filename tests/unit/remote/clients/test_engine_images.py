"""Tests pulling and loading images on a fake engine that, like moby, reports errors in the body of a 200."""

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
from tests.contract.oci import COMMON_LAYER, make_layers, make_tar, write_oci_layout

from overweave.core.errors import EngineError, UsageError
from overweave.core.model import Access, Host, ImageArchive
from overweave.remote.clients.engine import EngineApi
from overweave.remote.clients.image_archive import list_archive_architectures

DIGEST_HEX = "3a" * 32
DISK_FULL_ERROR = "write /var/lib/docker/tmp/GetImageBlob1: no space left on device"


@dataclass
class ImageServerState:
    """The state of the fake engine.

    ``images`` are the listed images. ``registry`` holds what can be pulled, as (repository, tag or digest).
    ``fails`` is the error that ends a pull, a load or an import. With ``deprecated``, the error also appears
    in the field that API 1.48 deprecated.
    """

    images: list[dict] = field(default_factory=list)
    registry: set[tuple[str, str]] = field(
        default_factory=lambda: {("busybox", v) for v in ("1.36", "latest", f"sha256:{DIGEST_HEX}")}
    )
    fails: str = ""
    deprecated: bool = True
    loaded: list[dict] = field(default_factory=list)
    asked: list[str] = field(default_factory=list)


class ImageApiHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    state: ImageServerState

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
            self.state.images.append(
                {"Id": f"sha256:{DIGEST_HEX}", "RepoTags": None, "RepoDigests": None} | names
            )


@pytest.fixture
def server():
    return ImageServerState()


@pytest.fixture
def engine(server):
    def connect():
        near, far = socket.socketpair()

        def serve():
            with far, suppress(ConnectionError):
                type("One", (ImageApiHandler,), {"state": server})(far, ("", 0), None)

        threading.Thread(target=serve, daemon=True).start()
        return near

    client = EngineApi(connect, Host("web1", Access("10.0.0.1")))
    yield client
    client.hang_up()


def load_archive(engine, image, archive):
    progress = []
    engine.load_image(image, archive, lambda done, size: progress.append((done, size)))
    assert progress[-1][0] == progress[-1][1]


def test_registry_lookup_returns_image_architectures(engine):
    assert engine.find_in_registry("docker.io/library/busybox:1.36") == {"amd64", "arm64"}


@pytest.mark.parametrize("deprecated", [True, False])
def test_error_in_pull_stream_raises_engine_error(engine, server, deprecated):
    server.fails, server.deprecated = DISK_FULL_ERROR, deprecated
    with pytest.raises(EngineError) as caught:
        engine.pull_image("busybox:1.36")
    assert caught.value.message == f"pulling image busybox:1.36: {DISK_FULL_ERROR}"


def test_pull_fails_if_image_is_not_listed_afterwards(engine, server):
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
        f"busybox@sha256:{DIGEST_HEX}",
        f"docker.io/busybox:1.36@sha256:{DIGEST_HEX}",
    ],
)
def test_pull_accepts_short_qualified_and_digest_references(engine, image):
    engine.pull_image(image)


def write_archive(path, files):
    path.write_bytes(make_tar(files))
    return ImageArchive(path)


@pytest.mark.parametrize("listed", ["busybox:1.36", "docker.io/library/busybox:1.36"])
@pytest.mark.parametrize("image", ["busybox:1.36", "docker.io/library/busybox:1.36"])
def test_archive_load_matches_short_and_qualified_image_names(engine, tmp_path, listed, image):
    manifest = json.dumps([{"Config": "c", "RepoTags": [listed], "Layers": []}]).encode()
    load_archive(engine, image, write_archive(tmp_path / "x.tar", {"c": b"{}", "manifest.json": manifest}))


def test_rootfs_archive_is_imported_and_import_errors_are_raised(engine, server, tmp_path):
    archive = write_archive(tmp_path / "x.tar", {"./bin/sh": b"#"})
    load_archive(engine, "docker.io/library/busybox", archive)
    server.fails = DISK_FULL_ERROR
    with pytest.raises(EngineError) as caught:
        load_archive(engine, "busybox", archive)
    assert caught.value.message == f"loading image busybox: {DISK_FULL_ERROR}"


@pytest.mark.parametrize("name", ["", "1.36", "busybox:1.36", "docker.io/library/busybox:1.36"])
@pytest.mark.parametrize("platforms", [["arm64"], ["amd64", "arm64"]])
def test_oci_layout_is_converted_to_docker_save_format(engine, server, tmp_path, name, platforms):
    load_archive(engine, "busybox:1.36", write_oci_layout(tmp_path / "x.tar", *platforms, name=name))
    (saved,) = server.loaded
    assert saved["RepoTags"] == ["busybox:1.36"]
    assert json.loads(saved["files"][saved["Config"]])["architecture"] == "arm64"
    first, second = (saved["files"][layer] for layer in saved["Layers"])
    assert [gzip.decompress(first), second] == make_layers("arm64")


def test_oci_layout_folder_loads_after_packing_with_tar(engine, server, tmp_path):
    (tmp_path / "folder").mkdir()
    packed = write_oci_layout(tmp_path / "x.tar", "arm64").path
    subprocess.run(["tar", "-xf", packed, "-C", tmp_path / "folder"], check=True)
    subprocess.run(["tar", "-cf", tmp_path / "folder.tar", "-C", tmp_path / "folder", "."], check=True)
    load_archive(engine, "busybox:1.36", ImageArchive(tmp_path / "folder.tar"))
    assert server.loaded[0]["RepoTags"] == ["busybox:1.36"]


DOCKER_SAVE_HINT = "create it with `docker save -o x.tar busybox:1.36`"


@pytest.mark.parametrize(
    ("make", "said"),
    [
        (lambda path: write_oci_layout(path, "arm64", name="nginx:1"), " does not contain busybox:1.36"),
        (
            lambda path: write_oci_layout(path, "amd64", "s390x"),
            ": it has busybox:1.36 for amd64, s390x, and the host needs arm64",
        ),
        (
            lambda path: write_oci_layout(path, "arm64", lacks=COMMON_LAYER),
            f": it is an OCI layout, but lacks blobs/sha256/{hashlib.sha256(COMMON_LAYER).hexdigest()}",
        ),
        (
            lambda path: write_archive(path, {"oci-layout": b"", "index.json": b"{}"}),
            ": its list of images can't be read: KeyError: 'manifests'",
        ),
        (
            lambda path: write_archive(path, {"rootfs/bin/sh": b"#"}),
            " has neither an image nor the root file system of one: it has no folder `bin` or `usr/bin` with "
            "programs",
        ),
    ],
)
def test_archive_without_usable_image_is_refused_before_upload(engine, server, tmp_path, make, said):
    with pytest.raises(UsageError) as caught:
        load_archive(engine, "busybox:1.36", make(tmp_path / "x.tar"))
    assert str(caught.value) == f"image archive {tmp_path}/x.tar{said}\n  -> {DOCKER_SAVE_HINT}"
    assert server.asked == []


def test_archive_load_refuses_digest_reference(engine, server, tmp_path):
    image = f"busybox:1.36@sha256:{DIGEST_HEX}"
    with pytest.raises(UsageError) as caught:
        load_archive(engine, image, write_oci_layout(tmp_path / "x.tar", "arm64"))
    assert caught.value.message.endswith(
        f"x.tar can't provide {image}: engines know digests only of images that they pulled"
    )
    assert caught.value.hint == "name the image by a tag, such as busybox:1.36"
    assert server.asked == []


def make_docker_save_files(config):
    manifest = json.dumps([{"Config": "c", "RepoTags": ["busybox:1.36"], "Layers": []}]).encode()
    return {"manifest.json": manifest, "c": json.dumps(config).encode()}


def make_elf_header(order, machine):
    return b"\x7fELF\2" + order + bytes(12) + machine


@pytest.mark.parametrize(
    ("files", "found"),
    [
        (make_docker_save_files({"architecture": "arm64"}), {"arm64"}),
        (make_docker_save_files({}), set()),
        ({"bin/script": b"#!", "bin/sh": make_elf_header(b"\1", b"\xb7\0")}, {"arm64"}),
        ({"bin/sh": make_elf_header(b"\2", b"\0\x16")}, {"s390x"}),
        ({"bin/sh": b"#"}, set()),
    ],
)
def test_archive_architecture_is_read_from_config_or_elf_header(tmp_path, files, found):
    assert list_archive_architectures("busybox:1.36", write_archive(tmp_path / "x.tar", files)) == found


def test_multi_arch_image_archive_from_containerd_offers_only_architectures_it_contains(
    engine, server, tmp_path
):
    with tarfile.open(write_oci_layout(tmp_path / "x.tar", "amd64", "arm64", "s390x").path) as full_archive:
        files = {member.name: full_archive.extractfile(member).read() for member in full_archive}
    s390x_digest = hashlib.sha256(gzip.compress(make_layers("s390x")[0], mtime=0)).hexdigest().encode()
    pulled = {name: data for name, data in files.items() if s390x_digest not in data}
    archive = write_archive(tmp_path / "x.tar", make_docker_save_files({"architecture": "amd64"}) | pulled)
    assert list_archive_architectures("busybox:1.36", archive) == {"amd64", "arm64"}
    load_archive(engine, "busybox:1.36", archive)
    (loaded,) = server.loaded
    assert json.loads(loaded["files"][loaded["Config"]])["architecture"] == "arm64"
