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
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json, Recorder, discard_record
from overweave.remote.clients.calls import OpenStream
from overweave.remote.clients.http import PLACEHOLDER_HOST, StreamAdapter, StreamSession

from .calls import StoreErrorResponse, wrap_store_call

TIMEOUT_SECONDS = 10
RESTORE_SECONDS = 120
"""Consul answers once the whole snapshot is restored: 0.6 s for a small one (measured)."""
TOKEN_HEADER = "X-Consul-Token"  # noqa: S105
PORT = 8500
"""The port in the URLs. It has no effect: the stream leads to the port for which it was opened."""


class _StreamHttpClient(consul.base.HTTPClient):  # type: ignore[misc]
    """py-consul's HTTP transport over an ssh stream. It sends only the session's ACL token, since py-consul
    may take another from the environment."""

    def __init__(self, session: StreamSession) -> None:
        super().__init__(PLACEHOLDER_HOST, PORT, "http")
        self.session = session

    def close(self) -> None:
        self.session.close()

    def _request(
        self, method: str, callback: Any, path: str, params: Any = None, data: Any = None, **options: Any
    ) -> Any:
        """Send one HTTP request without py-consul's own token header, and return what ``callback`` makes of
        the response."""
        headers = options.get("headers") or {}
        other_headers = {
            name: value for name, value in headers.items() if name.lower() != TOKEN_HEADER.lower()
        }
        url = self.uri(path, params)
        response = self.session.request(
            method, url, headers=other_headers, data=data, timeout=TIMEOUT_SECONDS
        )
        body = response.content if options.get("raw") else response.content.decode(errors="replace")
        return callback(consul.base.Response(response.status_code, response.headers, body))

    get = partialmethod(_request, "get")
    put = partialmethod(_request, "put")
    post = partialmethod(_request, "post")
    delete = partialmethod(_request, "delete")


class _IsolatedConsulClient(consul.Consul):  # type: ignore[misc]
    """py-consul without the settings that it takes from the environment: token, address, https."""

    def __init__(self, adapter: StreamAdapter) -> None:
        self._session = StreamSession(adapter)
        super().__init__(host=PLACEHOLDER_HOST, port=PORT, scheme="http")
        self.token = None

    def http_connect(self, *args: Any, **kwargs: Any) -> _StreamHttpClient:
        """Give py-consul the HTTP transport over ssh, ignoring the address that it asks for."""
        return _StreamHttpClient(self._session)


class ConsulHttp:
    """A client of Consul's HTTP API over a stream.

    - ``where``: the store's name in error messages, such as ``Consul on host1``.
    - ``record``: a function that records each API call.
    - ``token``: a function that returns the token for the next call, or None if there is none.
    - ``logs``: the command that shows the store's log.
    - ``is_dry_run``: whether it refuses to write.
    """

    def __init__(
        self,
        open_stream: OpenStream,
        where: str,
        record: Recorder = discard_record,
        token: Callable[[], Secret | None] = lambda: None,
        logs: str = "docker logs consul",
        *,
        is_dry_run: bool = False,
    ) -> None:
        self._logs = logs
        adapter = StreamAdapter(open_stream, timeout=TIMEOUT_SECONDS, is_dry_run=is_dry_run)
        self._client = _IsolatedConsulClient(adapter)
        self._token = token
        self._where = where
        self._record = record

    @contextlib.contextmanager
    def _api_call(self, doing: str) -> Iterator[consul.Consul]:
        """Yield the client with the current token, record the block as one call, and raise its errors as
        `StoreError`."""
        if token := self._token():
            # py-consul itself sends no token with several calls.
            self._client.http.session.headers[TOKEN_HEADER] = token.reveal()
        with wrap_store_call(self._record, f"{self._where}: {doing}", self._logs):
            try:
                yield self._client
            except consul.ConsulException as e:
                raise StoreErrorResponse(to_safe_line(e)) from e

    def leader(self) -> str:
        """Return the leader's address; empty if there is none, or if Consul does not answer."""
        try:
            with self._api_call("reading the leader") as client:
                return str(client.status.leader())
        except StoreError:
            return ""

    def keys(self, prefix: str) -> list[str]:
        with self._api_call(f"listing {prefix}") as client:
            return list(client.kv.get(prefix, keys=True)[1] or [])

    def tree(self, prefix: str) -> dict[str, bytes]:
        """Return the values of all keys under a prefix."""
        with self._api_call(f"reading all of {prefix}") as client:
            found = client.kv.get(prefix, recurse=True)[1] or []
            return {str(entry["Key"]): bytes(entry["Value"] or b"") for entry in found}

    def get(self, key: str) -> bytes | None:
        with self._api_call(f"reading {key}") as client:
            found = client.kv.get(key)[1]
            return None if found is None else bytes(found["Value"] or b"")

    def put(self, key: str, value: bytes) -> None:
        with self._api_call(f"writing {key}") as client:
            client.kv.put(key, value)

    def swap(self, key: str, old: bytes | None, new: bytes | None) -> bool:
        """Compare and swap a key's value, and return whether it succeeded. None stands for a missing key."""
        with self._api_call(f"changing {key}") as client:
            found = client.kv.get(key)[1]
            if (None if found is None else bytes(found["Value"] or b"")) != old:
                return False
            # 0 stands for a key that does not exist.
            index = int(found["ModifyIndex"]) if found else 0
            if new is None:
                return found is None or client.kv.delete(key, cas=index) is True
            return client.kv.put(key, new, cas=index) is True

    def agent(self) -> Json:
        """Return the local agent's configuration and state."""
        with self._api_call("reading the agent's state") as client:
            return client.agent.self()

    def members(self) -> list[Json]:
        """List the agents that the local agent knows by gossip."""
        with self._api_call("listing the agents") as client:
            return list(client.agent.members())

    def servers(self) -> list[Json]:
        """List the servers in the Raft configuration."""
        with self._api_call("listing the voters") as client:
            return list(client.operator.raft_config()["Servers"])

    def servers_as_known(self) -> list[Json]:
        """List the Raft servers by a stale read, which also works without a leader."""
        with self._api_call("listing the voters that this server knows") as client:
            found = client.http.get(CB.json(), "/v1/operator/raft/configuration", params=[("stale", "")])
            return list(found["Servers"])

    def leave(self) -> None:
        """Tell the local agent to leave the cluster."""
        with self._api_call("telling the agent to leave") as client:
            client.agent.leave()

    def catalog(self) -> list[Json]:
        """List the nodes in Consul's catalog."""
        with self._api_call("listing the catalog's nodes") as client:
            return list(client.catalog.nodes()[1] or [])

    def sessions(self) -> list[Json]:
        """List Consul's active sessions, by which clients hold locks on keys."""
        with self._api_call("listing the sessions") as client:
            return list(client.session.list()[1] or [])

    def holders(self, prefix: str) -> dict[str, str]:
        """Return the ID of the session that holds each locked key under a prefix."""
        with self._api_call(f"reading who holds {prefix}") as client:
            found = client.kv.get(prefix, recurse=True)[1] or []
            return {str(entry["Key"]): str(entry["Session"]) for entry in found if entry.get("Session")}

    def save(self) -> bytes:
        """Take a snapshot of the store, and return it."""
        with self._api_call("making a snapshot") as client:
            return bytes(client.snapshot.save())

    def restore(self, snapshot: bytes) -> None:
        # py-consul would allow it no more time than other calls.
        with self._api_call("restoring a snapshot"):
            self._send_request("put", "/v1/snapshot", data=snapshot, timeout=RESTORE_SECONDS)

    def admits(self, token: Secret) -> bool:
        """Return whether Consul knows this ACL token."""
        with self._api_call("checking whether a token is known"):
            return self._look_up_token(token) is not None

    def grant(self, name: str, rules: str, token: Secret) -> None:
        """Create or update an ACL policy and its token, and delete other tokens of the same name."""
        with self._api_call(f"granting access to {name}"):
            policies = {
                policy["Name"]: policy["ID"] for policy in self._request_json("get", "/v1/acl/policies")
            }
            policy = {"Name": name, "Rules": rules, "Description": "made by Overweave"}
            if id_ := policies.get(name):
                self._request_json("put", f"/v1/acl/policy/{id_}", policy | {"ID": id_})
            else:
                id_ = self._request_json("put", "/v1/acl/policy", policy)["ID"]
            token_body: dict[str, Any] = {"Description": name, "Policies": [{"ID": id_}]}
            if token_record := self._look_up_token(token):
                self._request_json("put", f"/v1/acl/token/{token_record['AccessorID']}", token_body)
            else:
                token_record = self._request_json(
                    "put", "/v1/acl/token", token_body | {"SecretID": token.reveal()}
                )
            for other in self._request_json("get", "/v1/acl/tokens"):
                if other["Description"] == name and other["AccessorID"] != token_record["AccessorID"]:
                    self._request_json("delete", f"/v1/acl/token/{other['AccessorID']}")

    def gossip_with(self, key: Secret) -> None:
        """Make this the only key that encrypts the agents' gossip."""
        with self._api_call("setting the gossip key"):
            body = {"Key": key.reveal()}
            rings = self._request_json("get", "/v1/operator/keyring")
            keys_by_ring = [ring["Keys"] for ring in rings]
            if all(key.reveal() in keys and len(keys) == 1 for keys in keys_by_ring):
                return
            self._request_json("post", "/v1/operator/keyring", body)
            self._request_json("put", "/v1/operator/keyring", body)
            for old in {k for keys in keys_by_ring for k in keys} - {key.reveal()}:
                self._request_json("delete", "/v1/operator/keyring", {"Key": old})

    def _look_up_token(self, token: Secret) -> Json | None:
        """Return Consul's record of an ACL token, or None if the token is unknown or ACLs are off."""
        try:
            return self._request_json("get", "/v1/acl/token/self", headers={TOKEN_HEADER: token.reveal()})
        except StoreErrorResponse as e:
            # 401: the store needs no tokens. 403 and, since 1.17, 404: it does not know this one.
            if e.code in (401, 403, 404):
                return None
            raise

    def _request_json(self, method: str, path: str, body: Json = None, **options: Any) -> Json:
        answer = self._send_request(method, path, json=body, timeout=TIMEOUT_SECONDS, **options)
        return answer.json() if answer.content.strip() else None

    def _send_request(self, method: str, path: str, **options: Any) -> Any:
        """Send a request directly, for calls that py-consul lacks or sends without a token. No path and no
        error contains a secret."""
        answer = self._client.http.session.request(method, self._client.http.uri(path), **options)
        if answer.status_code != 200:
            error = to_safe_line(answer.content.decode(errors="replace").strip(), 200)
            raise StoreErrorResponse(f"status {answer.status_code}: {error}", answer.status_code)
        return answer

    def register_anew(self, node: str, id_: str, address: str) -> None:
        """Replace a node in the catalog, in one transaction, with one that has this ID and address."""
        # In one transaction: in between, the store would refuse an engine that asks for a session.
        check = {"Node": node, "CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}
        operations: list[dict[str, Any]] = [
            {"Node": {"Verb": "delete", "Node": {"Node": node}}},
            {"Node": {"Verb": "set", "Node": {"ID": id_, "Node": node, "Address": address}}},
            {"Check": {"Verb": "set", "Check": check}},
        ]
        with self._api_call(f"registering {node} again") as client:
            client.http.put(CB.json(), "/v1/txn", data=json.dumps(operations))

    def force_leave(self, node: str) -> None:
        with self._api_call(f"removing the agent {to_safe_line(node, 100)}") as client:
            client.agent.force_leave(node)

    def remove_server(self, id_: str) -> None:
        with self._api_call(f"removing the server {to_safe_line(id_, 100)} from raft") as client:
            client.operator.raft_remove_peer(peer_id=id_)
