"""A registry with one image, on a lab host's loopback. Arguments: port, tar of its files, architecture."""

import gzip
import hashlib
import http.server
import json
import sys
from pathlib import Path

MEDIA_TYPE_PREFIX = "application/vnd.docker"


def compute_digest(data):
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def main(port, layer, architecture):
    files = {"/v2/": (b"{}", "application/json")}

    def blob(data, kind):
        files[f"/v2/busybox/blobs/{compute_digest(data)}"] = data, kind
        return {"mediaType": kind, "size": len(data), "digest": compute_digest(data)}

    tree = Path(layer).read_bytes()
    config = {"architecture": architecture, "os": "linux", "config": {}}
    config["rootfs"] = {"type": "layers", "diff_ids": [compute_digest(tree)]}
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{MEDIA_TYPE_PREFIX}.distribution.manifest.v2+json",
        "config": blob(json.dumps(config).encode(), f"{MEDIA_TYPE_PREFIX}.container.image.v1+json"),
        "layers": [blob(gzip.compress(tree, 1), f"{MEDIA_TYPE_PREFIX}.image.rootfs.diff.tar.gzip")],
    }
    text = json.dumps(manifest).encode()
    for name in ("1", compute_digest(text)):
        files[f"/v2/busybox/manifests/{name}"] = text, manifest["mediaType"]

    class Registry(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            unknown = b'{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}'
            data, kind = files.get(self.path, (unknown, "application/json"))
            self.send_response(200 if self.path in files else 404)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(data)))
            self.send_header("Docker-Content-Digest", compute_digest(data))
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(data)

        do_HEAD = do_GET

    http.server.ThreadingHTTPServer(("127.0.0.1", int(port)), Registry).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
