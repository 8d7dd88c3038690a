"""The `EtcdStore` over etcd's API version 2, through a host that runs one of its servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from urllib.parse import quote, urlsplit

import requests

from overweave.core.errors import StoreError
from overweave.core.printable import one_line
from overweave.core.protocols import Json, Recorder, unrecorded

from .calls import ErrorAnswer, OpenStream, store_call
from .http import NOWHERE, StreamAdapter, StreamSession

SECONDS = 10
NOT_THERE, DIFFERS, EXISTS = 100, 101, 105
"""Error codes of the v2 API."""
Fields = Mapping[str, str] | None


class EtcdHttp:
    """``where`` names the store in errors, as in ``etcd on host1``. ``logs`` is the command that shows its
    log.

    All reads need a quorum. Keys have no slash at either end, even if the request had one.
    """

    def __init__(
        self,
        open_stream: OpenStream,
        where: str,
        record: Recorder = unrecorded,
        logs: str = "docker logs etcd",
    ) -> None:
        self._session = StreamSession(StreamAdapter(open_stream, timeout=SECONDS))
        self._where, self._record, self._logs = where, record, logs

    def leader(self) -> str:
        try:
            with self._call("reading the leader"):
                # A server may name a leader that is gone, but only a quorum with a leader is healthy.
                if self._ask("get", "/health").get("health") not in ("true", True):
                    return ""
                leader = self._ask("get", "/v2/stats/self")["leaderInfo"]["leader"]
                members = self._ask("get", "/v2/members")["members"]
                urls = next(member["peerURLs"] for member in members if member["id"] == leader)
                return urlsplit(str(urls[0])).netloc
        except StoreError:
            return ""

    def keys(self, prefix: str) -> list[str]:
        return list(self.tree(prefix))

    def tree(self, prefix: str) -> dict[str, bytes]:
        with self._call(f"reading all of {prefix}"):
            return dict(_leaves(self._node(prefix, recursive="true")))

    def dump(self, prefix: str) -> Json:
        with self._call(f"reading all of {prefix} with its indices"):
            try:
                answer = self._answer("get", _path(prefix), {"recursive": "true", "quorum": "true"})
            except ErrorAnswer as e:
                if e.code == NOT_THERE:
                    return {"index": e.index, "node": None}
                raise
            return {"index": int(answer.headers["X-Etcd-Index"]), "node": answer.json()["node"]}

    def members(self) -> list[Json]:
        with self._call("listing the servers"):
            return list(self._ask("get", "/v2/members")["members"])

    def add_member(self, url: str) -> None:
        with self._call(f"adding the server at {url}"):
            self._answer("post", "/v2/members", sent={"peerURLs": [url]})

    def move_member(self, id_: str, url: str) -> None:
        with self._call(f"moving server {id_} to {url}"):
            self._answer("put", f"/v2/members/{quote(id_, safe='')}", sent={"peerURLs": [url]})

    def remove_member(self, id_: str) -> None:
        with self._call(f"removing server {id_}"):
            self._answer("delete", f"/v2/members/{quote(id_, safe='')}")

    def server(self) -> Json:
        with self._call("reading the server's state"):
            stats = dict(self._ask("get", "/v2/stats/self"))
            try:
                health = self._ask("get", "/health").get("health")
            except ErrorAnswer:
                # An unhealthy server answers 503.
                health = "false"
            # The headers of any answer about keys have raft's progress, and the root always exists.
            raft = self._answer("get", "/v2/keys/").headers
            return stats | {
                "health": health,
                "version": self._ask("get", "/version")["etcdserver"],
                "term": int(raft["X-Raft-Term"]),
                "index": int(raft["X-Raft-Index"]),
            }

    def get(self, key: str) -> bytes | None:
        with self._call(f"reading {key}"):
            found = self._node(key)
            return None if found.get("dir") else str(found.get("value") or "").encode()

    def put(self, key: str, value: bytes) -> None:
        with self._call(f"writing {key}"):
            self._ask("put", _path(key), data={"value": value.decode()})

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        if old is None and new is None:
            return self.get(key) is None
        with self._call(f"changing {key}"):
            try:
                condition = {"prevExist": "false"} if old is None else {"prevValue": old.decode()}
                if old == b"":
                    # etcd compares with no empty value (error 201).
                    found = self._node(key)
                    if found.get("dir") or found.get("value"):
                        return False
                    condition = {"prevIndex": str(found["modifiedIndex"])}
                if new is None:
                    self._ask("delete", _path(key), condition)
                else:
                    self._ask("put", _path(key), condition, data={"value": new.decode()})
            except ErrorAnswer as e:
                if e.code in (NOT_THERE, DIFFERS, EXISTS):
                    return False
                raise
            return True

    def _call(self, doing: str) -> AbstractContextManager[None]:
        return store_call(self._record, f"{self._where}: {doing}", self._logs)

    def _node(self, key: str, **parameters: str) -> Json:
        """A missing key reads as an empty directory."""
        try:
            return self._ask("get", _path(key), parameters | {"quorum": "true"})["node"]
        except ErrorAnswer as e:
            if e.code == NOT_THERE:
                return {"dir": True}
            raise

    def _ask(self, method: str, path: str, parameters: Fields = None, data: Fields = None) -> Json:
        return self._answer(method, path, parameters, data).json()

    def _answer(
        self, method: str, path: str, parameters: Fields = None, data: Fields = None, sent: Json = None
    ) -> requests.Response:
        answer = self._session.request(
            method, f"http://{NOWHERE}{path}", params=parameters, data=data, json=sent, timeout=SECONDS
        )
        if answer.ok:
            return answer
        try:
            error = answer.json()
            code, text, index = int(error["errorCode"]), error.get("message"), int(error.get("index", 0))
        except (ValueError, TypeError, LookupError, AttributeError):
            code, text, index = 0, answer.content.decode(errors="replace").strip(), 0
        raise ErrorAnswer(f"status {answer.status_code}: {one_line(text, 200)}", code, index)


def _path(key: str) -> str:
    return f"/v2/keys/{quote(key.strip('/'))}"


def _leaves(node: Json) -> Iterator[tuple[str, bytes]]:
    if not node.get("dir"):
        yield str(node["key"]).strip("/"), str(node.get("value") or "").encode()
    for child in node.get("nodes") or ():
        yield from _leaves(child)
