"""The `EtcdStore` over etcd's API version 2, through a host that runs one of its servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from urllib.parse import quote, urlsplit

import requests

from overweave.core.errors import StoreError
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json, Recorder, discard_record
from overweave.remote.clients.calls import OpenStream
from overweave.remote.clients.http import PLACEHOLDER_HOST, StreamAdapter, StreamSession

from .calls import StoreErrorResponse, wrap_store_call

TIMEOUT_SECONDS = 10
KEY_NOT_FOUND, COMPARE_FAILED, KEY_EXISTS = 100, 101, 105
"""Error codes of the v2 API."""
Fields = Mapping[str, str] | None


class EtcdHttp:
    """A client of etcd's v2 HTTP API over a stream.

    All reads need a quorum. Returned keys have no slash at either end, even if the request had one.

    - ``where``: the store's name in error messages, such as ``etcd on host1``.
    - ``record``: a function that records each API call.
    - ``logs``: the command that shows the store's log.
    - ``is_dry_run``: whether it refuses to write.
    """

    def __init__(
        self,
        open_stream: OpenStream,
        where: str,
        record: Recorder = discard_record,
        logs: str = "docker logs etcd",
        *,
        is_dry_run: bool = False,
    ) -> None:
        self._session = StreamSession(
            StreamAdapter(open_stream, timeout=TIMEOUT_SECONDS, is_dry_run=is_dry_run)
        )
        self._where, self._record, self._logs = where, record, logs

    def leader(self) -> str:
        """Return the leader's peer address; empty if etcd is unhealthy or does not answer."""
        try:
            with self._api_call("reading the leader"):
                # A server may name a leader that is gone, but only a quorum with a leader is healthy.
                if self._request_json("get", "/health").get("health") not in ("true", True):
                    return ""
                leader = self._request_json("get", "/v2/stats/self")["leaderInfo"]["leader"]
                members = self._request_json("get", "/v2/members")["members"]
                urls = next(member["peerURLs"] for member in members if member["id"] == leader)
                return urlsplit(str(urls[0])).netloc
        except StoreError:
            return ""

    def keys(self, prefix: str) -> list[str]:
        return list(self.tree(prefix))

    def tree(self, prefix: str) -> dict[str, bytes]:
        """Return the values of all keys under a prefix."""
        with self._api_call(f"reading all of {prefix}"):
            return dict(_walk_key_values(self._read_node(prefix, recursive="true")))

    def dump(self, prefix: str) -> Json:
        """Return etcd's raw tree of nodes under a prefix, with the store's current index."""
        with self._api_call(f"reading all of {prefix} with its indices"):
            try:
                answer = self._send_request(
                    "get", _build_key_path(prefix), {"recursive": "true", "quorum": "true"}
                )
            except StoreErrorResponse as e:
                if e.code == KEY_NOT_FOUND:
                    return {"index": e.index, "node": None}
                raise
            return {"index": int(answer.headers["X-Etcd-Index"]), "node": answer.json()["node"]}

    def members(self) -> list[Json]:
        """List the servers of the etcd cluster."""
        with self._api_call("listing the servers"):
            return list(self._request_json("get", "/v2/members")["members"])

    def add_member(self, url: str) -> None:
        """Add a server to the etcd cluster by its peer URL."""
        with self._api_call(f"adding the server at {url}"):
            self._send_request("post", "/v2/members", sent={"peerURLs": [url]})

    def move_member(self, id_: str, url: str) -> None:
        """Change a member's peer URL."""
        with self._api_call(f"moving server {id_} to {url}"):
            self._send_request("put", f"/v2/members/{quote(id_, safe='')}", sent={"peerURLs": [url]})

    def remove_member(self, id_: str) -> None:
        with self._api_call(f"removing server {id_}"):
            self._send_request("delete", f"/v2/members/{quote(id_, safe='')}")

    def server(self) -> Json:
        """Return this server's statistics, health, version, and Raft term and index."""
        with self._api_call("reading the server's state"):
            stats = dict(self._request_json("get", "/v2/stats/self"))
            try:
                health = self._request_json("get", "/health").get("health")
            except StoreErrorResponse:
                # An unhealthy server answers 503.
                health = "false"
            # The headers of any answer about keys have raft's progress, and the root always exists.
            raft = self._send_request("get", "/v2/keys/").headers
            return stats | {
                "health": health,
                "version": self._request_json("get", "/version")["etcdserver"],
                "term": int(raft["X-Raft-Term"]),
                "index": int(raft["X-Raft-Index"]),
            }

    def get(self, key: str) -> bytes | None:
        """Return a key's value; None if the key is missing or is a directory."""
        with self._api_call(f"reading {key}"):
            found = self._read_node(key)
            return None if found.get("dir") else str(found.get("value") or "").encode()

    def put(self, key: str, value: bytes) -> None:
        with self._api_call(f"writing {key}"):
            self._request_json("put", _build_key_path(key), data={"value": value.decode()})

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        """Compare and swap a key's value, and return whether it succeeded. None stands for a missing key."""
        if old is None and new is None:
            return self.get(key) is None
        with self._api_call(f"changing {key}"):
            try:
                condition = {"prevExist": "false"} if old is None else {"prevValue": old.decode()}
                if old == b"":
                    # etcd compares with no empty value (error 201).
                    found = self._read_node(key)
                    if found.get("dir") or found.get("value"):
                        return False
                    condition = {"prevIndex": str(found["modifiedIndex"])}
                if new is None:
                    self._request_json("delete", _build_key_path(key), condition)
                else:
                    self._request_json("put", _build_key_path(key), condition, data={"value": new.decode()})
            except StoreErrorResponse as e:
                if e.code in (KEY_NOT_FOUND, COMPARE_FAILED, KEY_EXISTS):
                    return False
                raise
            return True

    def _api_call(self, doing: str) -> AbstractContextManager[None]:
        """Return a context that logs its block as one API call described by ``doing``, and raises its errors
        as `StoreError`."""
        return wrap_store_call(self._record, f"{self._where}: {doing}", self._logs)

    def _read_node(self, key: str, **parameters: str) -> Json:
        """Read a key's node with a quorum. A missing key reads as an empty directory."""
        try:
            return self._request_json("get", _build_key_path(key), parameters | {"quorum": "true"})["node"]
        except StoreErrorResponse as e:
            if e.code == KEY_NOT_FOUND:
                return {"dir": True}
            raise

    def _request_json(self, method: str, path: str, parameters: Fields = None, data: Fields = None) -> Json:
        return self._send_request(method, path, parameters, data).json()

    def _send_request(
        self, method: str, path: str, parameters: Fields = None, data: Fields = None, sent: Json = None
    ) -> requests.Response:
        """Send an HTTP request with ``data`` as a form or ``sent`` as a JSON body. Raises
        `StoreErrorResponse` for an error status."""
        response = self._session.request(
            method,
            f"http://{PLACEHOLDER_HOST}{path}",
            params=parameters,
            data=data,
            json=sent,
            timeout=TIMEOUT_SECONDS,
        )
        if response.ok:
            return response
        try:
            error = response.json()
            code, text, index = int(error["errorCode"]), error.get("message"), int(error.get("index", 0))
        except (ValueError, TypeError, LookupError, AttributeError):
            code, text, index = 0, response.content.decode(errors="replace").strip(), 0
        raise StoreErrorResponse(f"status {response.status_code}: {to_safe_line(text, 200)}", code, index)


def _build_key_path(key: str) -> str:
    return f"/v2/keys/{quote(key.strip('/'))}"


def _walk_key_values(node: Json) -> Iterator[tuple[str, bytes]]:
    """Yield the key and value of every leaf in a tree of etcd nodes."""
    if not node.get("dir"):
        yield str(node["key"]).strip("/"), str(node.get("value") or "").encode()
    for child in node.get("nodes") or ():
        yield from _walk_key_values(child)
