"""Image layouts of the OCI, as skopeo and buildx write them."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import tarfile

from overweave.core.model import ImageArchive


def make_tar(files):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), 0o755
            tar.addfile(member, io.BytesIO(data))
    return content.getvalue()


def make_layers(architecture):
    """Return the uncompressed layers of the image for an architecture."""
    return [make_tar({"bin/it": architecture.encode() * 400}), COMMON_LAYER]


COMMON_LAYER = make_tar({"etc/common": b"for all"})


def write_oci_layout(path, *architectures, name="", lacks=b""):
    """Write an OCI archive with an image for each architecture, without the file whose content is
    ``lacks``."""
    blobs = {}

    def blob(value):
        data = value if isinstance(value, bytes) else json.dumps(value).encode()
        digest = hashlib.sha256(data).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = data
        return {"digest": f"sha256:{digest}", "size": len(data)}

    def image(architecture):
        first, second = make_layers(architecture)
        ids = [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in (first, second)]
        config = {"architecture": architecture, "os": "linux", "config": {"Cmd": ["/bin/it"]}}
        config["rootfs"] = {"type": "layers", "diff_ids": ids}
        layers = [blob(gzip.compress(first, mtime=0)), blob(second)]
        platform = {"os": "linux", "architecture": architecture}
        return blob({"config": blob(config), "layers": layers}) | {"platform": platform}

    images = [image(architecture) for architecture in architectures]
    entry = images[0]
    if len(images) > 1:
        unknown = {"platform": {"os": "unknown", "architecture": "unknown"}}
        entry = blob({"manifests": [*images, blob({"config": blob({}), "layers": []}) | unknown]})
    entry = entry | {"annotations": {"org.opencontainers.image.ref.name": name} if name else None}
    index = json.dumps({"schemaVersion": 2, "manifests": [entry]}).encode()
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}', "index.json": index} | blobs
    path.write_bytes(make_tar({name: data for name, data in files.items() if data != lacks}))
    return ImageArchive(path)
