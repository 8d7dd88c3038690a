"""The `EtcdStore` over etcd's API version 2, through a host that runs one of its servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from urllib.parse import urlencode, urlsplit

from overweave.core.errors import StoreError
from overweave.core.protocols import Json, Recorder, unrecorded
from overweave.remote.facts.parsing import NONSENSE

from .http import ErrorStatus, OpenStream, Response
from .store import SECONDS as SECONDS
from .store import StoreClient

NOT_THERE, DIFFERS, EXISTS = 100, 101, 105
"""Error codes of the v2 API."""
MEMBERS = "/v2/members"


class EtcdHttp(StoreClient):
    """All reads need a quorum. Keys have no slash at either end, even if the request had one."""

    def __init__(
        self,
        open_stream: OpenStream,
        where: str,
        record: Recorder = unrecorded,
        logs: str = "docker logs etcd",
    ) -> None:
        super().__init__(open_stream, where, record, logs)

    def leader(self) -> str:
        try:
            with self._call("reading the leader"):
                # A server may name a leader that is gone, but only a quorum with a leader is healthy.
                if self._get("/health").get("health") not in ("true", True):
                    return ""
                leader = self._get("/v2/stats/self")["leaderInfo"]["leader"]
                urls = next(one["peerURLs"] for one in self._get(MEMBERS)["members"] if one["id"] == leader)
                return urlsplit(str(urls[0])).netloc
        except StoreError:
            return ""

    def keys(self, prefix: str) -> list[str]:
        return list(self.tree(prefix))

    def tree(self, prefix: str) -> dict[str, bytes]:
        with self._call(f"reading all of {prefix}"):
            answer = self._read(prefix, recursive="true")
            return dict(_leaves(answer.json()["node"])) if answer.ok else {}

    def dump(self, prefix: str) -> Json:
        with self._call(f"reading all of {prefix} with its indices"):
            answer = self._read(prefix, recursive="true")
            if not answer.ok:
                return {"index": int(answer.json().get("index", 0)), "node": None}
            return {"index": int(answer.headers["X-Etcd-Index"]), "node": answer.json()["node"]}

    def members(self) -> list[Json]:
        with self._call("listing the servers"):
            return list(self._get(MEMBERS)["members"])

    def add_member(self, url: str) -> None:
        with self._call(f"adding the server at {url}"):
            self._http.request("POST", MEMBERS, body={"peerURLs": [url]}, seconds=SECONDS)

    def move_member(self, id_: str, url: str) -> None:
        with self._call(f"moving server {id_} to {url}"):
            self._http.request("PUT", f"{MEMBERS}/{id_}", body={"peerURLs": [url]}, seconds=SECONDS)

    def remove_member(self, id_: str) -> None:
        with self._call(f"removing server {id_}"):
            self._http.request("DELETE", f"{MEMBERS}/{id_}", seconds=SECONDS)

    def server(self) -> Json:
        with self._call("reading the server's state"):
            stats = dict(self._get("/v2/stats/self"))
            try:
                health = self._get("/health").get("health")
            except ErrorStatus:
                # An unhealthy server answers 503.
                health = "false"
            # The headers of any answer about keys have raft's progress, and the root always exists.
            raft = self._http.request("GET", _path(""), seconds=SECONDS).headers
            return stats | {
                "health": health,
                "version": self._get("/version")["etcdserver"],
                "term": int(raft["X-Raft-Term"]),
                "index": int(raft["X-Raft-Index"]),
            }

    def get(self, key: str) -> bytes | None:
        with self._call(f"reading {key}"):
            answer = self._read(key)
            if not answer.ok or (found := answer.json()["node"]).get("dir"):
                return None
            return str(found.get("value") or "").encode()

    def put(self, key: str, value: bytes) -> None:
        with self._call(f"writing {key}"):
            self._write(key, value, {})

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        if old is None and new is None:
            return self.get(key) is None
        with self._call(f"changing {key}"):
            try:
                condition = {"prevExist": "false"} if old is None else {"prevValue": old.decode()}
                if old == b"":
                    # etcd compares with no empty value (error 201).
                    found = self._get(_path(key), quorum="true")["node"]
                    if found.get("dir") or found.get("value"):
                        return False
                    condition = {"prevIndex": str(found["modifiedIndex"])}
                self._write(key, new, condition)
            except ErrorStatus as e:
                if _error(e.response)[0] in (NOT_THERE, DIFFERS, EXISTS):
                    return False
                raise
            return True

    def _reason(self, refusal: Response) -> str:
        return _error(refusal)[1]

    def _get(self, path: str, **query: str) -> Json:
        return self._http.request("GET", path, query, seconds=SECONDS).json()

    def _read(self, key: str, **query: str) -> Response:
        """The answer is not ``ok`` if the key does not exist."""
        try:
            return self._http.request("GET", _path(key), query | {"quorum": "true"}, seconds=SECONDS)
        except ErrorStatus as e:
            if _error(e.response)[0] == NOT_THERE:
                return e.response
            raise

    def _write(self, key: str, value: bytes | None, condition: Mapping[str, str]) -> None:
        """None deletes the key."""
        method = "DELETE" if value is None else "PUT"
        form = None if value is None else urlencode({"value": value.decode()}).encode()
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        self._http.request(method, _path(key), condition, form, headers=headers, seconds=SECONDS).json()


def _error(refusal: Response) -> tuple[int, str]:
    """etcd's code and message; 0 and the whole text if the answer has none."""
    try:
        error = refusal.json()
        return int(error["errorCode"]), str(error.get("message"))
    except NONSENSE:
        return 0, refusal.text


def _path(key: str) -> str:
    return f"/v2/keys/{key.strip('/')}"


def _leaves(node: Json) -> Iterator[tuple[str, bytes]]:
    if not node.get("dir"):
        yield str(node["key"]).strip("/"), str(node.get("value") or "").encode()
    for child in node.get("nodes") or ():
        yield from _leaves(child)
