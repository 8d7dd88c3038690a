"""The `ClusterStore` over Consul's HTTP API, through a host that runs one of its agents."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Callable

from overweave.core.command import Secret
from overweave.core.errors import StoreError
from overweave.core.printable import one_line
from overweave.core.protocols import Json, Recorder, unrecorded

from .http import ErrorStatus, OpenStream, Response
from .store import SECONDS, StoreClient

RESTORE_SECONDS = 120
"""Consul answers once the whole snapshot is restored: 0.6 s for a small one (measured)."""
RAFT, KEYRING = "operator/raft/configuration", "operator/keyring"


class ConsulHttp(StoreClient):
    """``token`` returns the token for the next call."""

    def __init__(
        self,
        open_stream: OpenStream,
        where: str,
        record: Recorder = unrecorded,
        token: Callable[[], Secret | None] = lambda: None,
        logs: str = "docker logs consul",
    ) -> None:
        super().__init__(open_stream, where, record, logs)
        self._token = token

    def leader(self) -> str:
        try:
            with self._call("reading the leader"):
                return str(self._json("GET", "status/leader"))
        except StoreError:
            return ""

    def keys(self, prefix: str) -> list[str]:
        with self._call(f"listing {prefix}"):
            return [str(key) for key in self._entries(prefix, keys="true")]

    def tree(self, prefix: str) -> dict[str, bytes]:
        with self._call(f"reading all of {prefix}"):
            return {str(entry["Key"]): _value(entry) for entry in self._entries(prefix, recurse=1)}

    def get(self, key: str) -> bytes | None:
        with self._call(f"reading {key}"):
            return next(map(_value, self._entries(key)), None)

    def put(self, key: str, value: bytes) -> None:
        with self._call(f"writing {key}"):
            self._json("PUT", f"kv/{key}", value)

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        with self._call(f"changing {key}"):
            found = self._entries(key)
            if next(map(_value, found), None) != old:
                return False
            # 0 stands for a key that does not exist.
            index = int(found[0]["ModifyIndex"]) if found else 0
            if new is None:
                return not found or self._json("DELETE", f"kv/{key}", cas=index) is True
            return self._json("PUT", f"kv/{key}", new, cas=index) is True

    def holders(self, prefix: str) -> dict[str, str]:
        with self._call(f"reading who holds {prefix}"):
            found = self._entries(prefix, recurse=1)
            return {str(entry["Key"]): str(entry["Session"]) for entry in found if entry.get("Session")}

    def agent(self) -> Json:
        with self._call("reading the agent's state"):
            return self._json("GET", "agent/self")

    def members(self) -> list[Json]:
        with self._call("listing the agents"):
            return list(self._json("GET", "agent/members"))

    def servers(self) -> list[Json]:
        with self._call("listing the voters"):
            return list(self._json("GET", RAFT)["Servers"])

    def servers_as_known(self) -> list[Json]:
        with self._call("listing the voters that this server knows"):
            return list(self._json("GET", RAFT, stale="")["Servers"])

    def leave(self) -> None:
        with self._call("telling the agent to leave"):
            self._request("PUT", "agent/leave")

    def catalog(self) -> list[Json]:
        with self._call("listing the catalog's nodes"):
            return list(self._json("GET", "catalog/nodes") or [])

    def sessions(self) -> list[Json]:
        with self._call("listing the sessions"):
            return list(self._json("GET", "session/list") or [])

    def save(self) -> bytes:
        with self._call("making a snapshot"):
            return self._request("GET", "snapshot").body

    def restore(self, snapshot: bytes) -> None:
        with self._call("restoring a snapshot"):
            self._request("PUT", "snapshot", snapshot, seconds=RESTORE_SECONDS)

    def admits(self, token: Secret) -> bool:
        with self._call("checking whether a token is known"):
            return self._of_token(token) is not None

    def grant(self, name: str, rules: str, token: Secret) -> None:
        with self._call(f"granting access to {name}"):
            policies = {policy["Name"]: policy["ID"] for policy in self._json("GET", "acl/policies")}
            policy = {"Name": name, "Rules": rules, "Description": "made by Overweave"}
            if id_ := policies.get(name):
                self._json("PUT", f"acl/policy/{id_}", policy | {"ID": id_})
            else:
                id_ = self._json("PUT", "acl/policy", policy)["ID"]
            wanted = {"Description": name, "Policies": [{"ID": id_}]}
            if known := self._of_token(token):
                self._json("PUT", f"acl/token/{known['AccessorID']}", wanted)
            else:
                known = self._json("PUT", "acl/token", wanted | {"SecretID": token.reveal()})
            for other in self._json("GET", "acl/tokens"):
                if other["Description"] == name and other["AccessorID"] != known["AccessorID"]:
                    self._json("DELETE", f"acl/token/{other['AccessorID']}")

    def gossip_with(self, key: Secret) -> None:
        with self._call("setting the gossip key"):
            known = [ring["Keys"] for ring in self._json("GET", KEYRING)]
            if all(key.reveal() in keys and len(keys) == 1 for keys in known):
                return
            self._json("POST", KEYRING, {"Key": key.reveal()})
            self._json("PUT", KEYRING, {"Key": key.reveal()})
            for old in {k for keys in known for k in keys} - {key.reveal()}:
                self._json("DELETE", KEYRING, {"Key": old})

    def register_anew(self, node: str, id_: str, address: str) -> None:
        # In one transaction: in between, the store would refuse an engine that asks for a session.
        check = {"Node": node, "CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}
        operations = [
            {"Node": {"Verb": "delete", "Node": {"Node": node}}},
            {"Node": {"Verb": "set", "Node": {"ID": id_, "Node": node, "Address": address}}},
            {"Check": {"Verb": "set", "Check": check}},
        ]
        with self._call(f"registering {node} again"):
            self._json("PUT", "txn", operations)

    def force_leave(self, node: str) -> None:
        with self._call(f"removing the agent {one_line(node, 100)}"):
            self._unless_gone("PUT", f"agent/force-leave/{node}")

    def remove_server(self, id_: str) -> None:
        with self._call(f"removing the server {one_line(id_, 100)} from raft"):
            self._unless_gone("DELETE", "operator/raft/peer", id=id_)

    def _entries(self, key: str, **query: Json) -> list[Json]:
        answer = self._unless_gone("GET", f"kv/{key}", **query)
        # Any web server says 404, but only Consul has this header.
        if "X-Consul-Index" not in answer.headers:
            raise ValueError("it lacks the header X-Consul-Index")
        return list(answer.json() or []) if answer.ok else []

    def _of_token(self, token: Secret) -> Json | None:
        try:
            return self._json("GET", "acl/token/self", token=token)
        except ErrorStatus as e:
            # 401: the store needs no tokens. 403 and, since 1.17, 404: it does not know this one.
            if e.response.status in (401, 403, 404):
                return None
            raise

    def _unless_gone(self, method: str, path: str, **query: Json) -> Response:
        try:
            return self._request(method, path, **query)
        except ErrorStatus as e:
            if e.response.status == 404:
                return e.response
            raise

    def _json(self, method: str, path: str, body: Json = None, **options: Json) -> Json:
        answer = self._request(method, path, body, **options)
        return answer.json() if answer.text else None

    def _request(
        self,
        method: str,
        path: str,
        body: Json = None,
        *,
        token: Secret | None = None,
        seconds: float = SECONDS,
        **query: Json,
    ) -> Response:
        """No path and no error contains a secret."""
        token = token or self._token()
        headers = {"X-Consul-Token": token.reveal()} if token else {}
        return self._http.request(method, f"/v1/{path}", query, body, headers=headers, seconds=seconds)


def _value(entry: Json) -> bytes:
    return b64decode(entry["Value"] or "")
