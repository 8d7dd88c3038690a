"""The `ClusterStore` over py-consul, through a host that runs one of Consul's agents."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from functools import partialmethod
from typing import Any

import consul
import consul.base
from consul.callback import CB

from overweave.core.command import Secret
from overweave.core.errors import StoreError
from overweave.core.printable import one_line
from overweave.core.protocols import Json, Recorder, unrecorded

from .calls import ErrorAnswer, OpenStream, store_call
from .http import NOWHERE, StreamAdapter, StreamSession

SECONDS = 10
RESTORE_SECONDS = 120
"""Consul answers once the whole snapshot is restored: 0.6 s for a small one (measured)."""
HEADER = "X-Consul-Token"
PORT = 8500
"""Only for the URLs: the stream leads to the port for which it was opened."""


class _Http(consul.base.HTTPClient):  # type: ignore[misc]
    """Sends py-consul's requests with the session's token: py-consul may take another from the
    environment."""

    def __init__(self, session: StreamSession) -> None:
        super().__init__(NOWHERE, PORT, "http")
        self.session = session

    def close(self) -> None:
        self.session.close()

    def _request(
        self, method: str, callback: Any, path: str, params: Any = None, data: Any = None, **more: Any
    ) -> Any:
        headers = more.get("headers") or {}
        others = {name: value for name, value in headers.items() if name.lower() != HEADER.lower()}
        url = self.uri(path, params)
        answer = self.session.request(method, url, headers=others, data=data, timeout=SECONDS)
        body = answer.content if more.get("raw") else answer.content.decode(errors="replace")
        return callback(consul.base.Response(answer.status_code, answer.headers, body))

    get = partialmethod(_request, "get")
    put = partialmethod(_request, "put")
    post = partialmethod(_request, "post")
    delete = partialmethod(_request, "delete")


class _Client(consul.Consul):  # type: ignore[misc]
    """py-consul without the settings that it takes from the environment: token, address, https."""

    def __init__(self, adapter: StreamAdapter) -> None:
        self._session = StreamSession(adapter)
        super().__init__(host=NOWHERE, port=PORT, scheme="http")
        self.token = None

    def http_connect(self, *args: Any, **kwargs: Any) -> _Http:
        return _Http(self._session)


class ConsulHttp:
    """``where`` names the store in errors, as in ``Consul on host1``. ``token`` returns the token for the
    next call. ``logs`` is the command that shows the store's log."""

    def __init__(
        self,
        open_stream: OpenStream,
        where: str,
        record: Recorder = unrecorded,
        token: Callable[[], Secret | None] = lambda: None,
        logs: str = "docker logs consul",
    ) -> None:
        self._logs = logs
        self._client = _Client(StreamAdapter(open_stream, timeout=SECONDS))
        self._token = token
        self._where = where
        self._record = record

    @contextlib.contextmanager
    def _call(self, doing: str) -> Iterator[consul.Consul]:
        if token := self._token():
            # py-consul itself sends no token with several calls.
            self._client.http.session.headers[HEADER] = token.reveal()
        with store_call(self._record, f"{self._where}: {doing}", self._logs):
            try:
                yield self._client
            except consul.ConsulException as e:
                raise ErrorAnswer(one_line(e)) from e

    def leader(self) -> str:
        try:
            with self._call("reading the leader") as client:
                return str(client.status.leader())
        except StoreError:
            return ""

    def keys(self, prefix: str) -> list[str]:
        with self._call(f"listing {prefix}") as client:
            return list(client.kv.get(prefix, keys=True)[1] or [])

    def tree(self, prefix: str) -> dict[str, bytes]:
        with self._call(f"reading all of {prefix}") as client:
            found = client.kv.get(prefix, recurse=True)[1] or []
            return {str(entry["Key"]): bytes(entry["Value"] or b"") for entry in found}

    def get(self, key: str) -> bytes | None:
        with self._call(f"reading {key}") as client:
            found = client.kv.get(key)[1]
            return None if found is None else bytes(found["Value"] or b"")

    def put(self, key: str, value: bytes) -> None:
        with self._call(f"writing {key}") as client:
            client.kv.put(key, value)

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        with self._call(f"changing {key}") as client:
            found = client.kv.get(key)[1]
            if (None if found is None else bytes(found["Value"] or b"")) != old:
                return False
            # 0 stands for a key that does not exist.
            index = int(found["ModifyIndex"]) if found else 0
            if new is None:
                return found is None or client.kv.delete(key, cas=index) is True
            return client.kv.put(key, new, cas=index) is True

    def agent(self) -> Json:
        with self._call("reading the agent's state") as client:
            return client.agent.self()

    def members(self) -> list[Json]:
        with self._call("listing the agents") as client:
            return list(client.agent.members())

    def servers(self) -> list[Json]:
        with self._call("listing the voters") as client:
            return list(client.operator.raft_config()["Servers"])

    def servers_as_known(self) -> list[Json]:
        with self._call("listing the voters that this server knows") as client:
            found = client.http.get(CB.json(), "/v1/operator/raft/configuration", params=[("stale", "")])
            return list(found["Servers"])

    def leave(self) -> None:
        with self._call("telling the agent to leave") as client:
            client.agent.leave()

    def catalog(self) -> list[Json]:
        with self._call("listing the catalog's nodes") as client:
            return list(client.catalog.nodes()[1] or [])

    def sessions(self) -> list[Json]:
        with self._call("listing the sessions") as client:
            return list(client.session.list()[1] or [])

    def holders(self, prefix: str) -> dict[str, str]:
        with self._call(f"reading who holds {prefix}") as client:
            found = client.kv.get(prefix, recurse=True)[1] or []
            return {str(entry["Key"]): str(entry["Session"]) for entry in found if entry.get("Session")}

    def save(self) -> bytes:
        with self._call("making a snapshot") as client:
            return bytes(client.snapshot.save())

    def restore(self, snapshot: bytes) -> None:
        # py-consul would allow it no more time than other calls.
        with self._call("restoring a snapshot"):
            self._send("put", "/v1/snapshot", data=snapshot, timeout=RESTORE_SECONDS)

    def admits(self, token: Secret) -> bool:
        with self._call("checking whether a token is known"):
            return self._of_token(token) is not None

    def grant(self, name: str, rules: str, token: Secret) -> None:
        with self._call(f"granting access to {name}"):
            policies = {policy["Name"]: policy["ID"] for policy in self._json("get", "/v1/acl/policies")}
            policy = {"Name": name, "Rules": rules, "Description": "made by Overweave"}
            if id_ := policies.get(name):
                self._json("put", f"/v1/acl/policy/{id_}", policy | {"ID": id_})
            else:
                id_ = self._json("put", "/v1/acl/policy", policy)["ID"]
            wanted: dict[str, Any] = {"Description": name, "Policies": [{"ID": id_}]}
            if known := self._of_token(token):
                self._json("put", f"/v1/acl/token/{known['AccessorID']}", wanted)
            else:
                known = self._json("put", "/v1/acl/token", wanted | {"SecretID": token.reveal()})
            for other in self._json("get", "/v1/acl/tokens"):
                if other["Description"] == name and other["AccessorID"] != known["AccessorID"]:
                    self._json("delete", f"/v1/acl/token/{other['AccessorID']}")

    def gossip_with(self, key: Secret) -> None:
        with self._call("setting the gossip key"):
            wanted = {"Key": key.reveal()}
            rings = self._json("get", "/v1/operator/keyring")
            known = [ring["Keys"] for ring in rings]
            if all(key.reveal() in keys and len(keys) == 1 for keys in known):
                return
            self._json("post", "/v1/operator/keyring", wanted)
            self._json("put", "/v1/operator/keyring", wanted)
            for old in {k for keys in known for k in keys} - {key.reveal()}:
                self._json("delete", "/v1/operator/keyring", {"Key": old})

    def _of_token(self, token: Secret) -> Json | None:
        try:
            return self._json("get", "/v1/acl/token/self", headers={HEADER: token.reveal()})
        except ErrorAnswer as e:
            # 401: the store needs no tokens. 403 and, since 1.17, 404: it does not know this one.
            if e.code in (401, 403, 404):
                return None
            raise

    def _json(self, method: str, path: str, body: Json = None, **options: Any) -> Json:
        answer = self._send(method, path, json=body, timeout=SECONDS, **options)
        return answer.json() if answer.content.strip() else None

    def _send(self, method: str, path: str, **options: Any) -> Any:
        """For calls that py-consul lacks, or sends without a token. No path and no error contains a
        secret."""
        answer = self._client.http.session.request(method, self._client.http.uri(path), **options)
        if answer.status_code != 200:
            error = one_line(answer.content.decode(errors="replace").strip(), 200)
            raise ErrorAnswer(f"status {answer.status_code}: {error}", answer.status_code)
        return answer

    def register_anew(self, node: str, id_: str, address: str) -> None:
        # In one transaction: in between, the store would refuse an engine that asks for a session.
        check = {"Node": node, "CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}
        operations: list[dict[str, Any]] = [
            {"Node": {"Verb": "delete", "Node": {"Node": node}}},
            {"Node": {"Verb": "set", "Node": {"ID": id_, "Node": node, "Address": address}}},
            {"Check": {"Verb": "set", "Check": check}},
        ]
        with self._call(f"registering {node} again") as client:
            client.http.put(CB.json(), "/v1/txn", data=json.dumps(operations))

    def force_leave(self, node: str) -> None:
        with self._call(f"removing the agent {one_line(node, 100)}") as client:
            client.agent.force_leave(node)

    def remove_server(self, id_: str) -> None:
        with self._call(f"removing the server {one_line(id_, 100)} from raft") as client:
            client.operator.raft_remove_peer(peer_id=id_)
