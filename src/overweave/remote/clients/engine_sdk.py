"""The docker SDK's client over a stream, and its errors as ours."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping
from typing import Any

import docker
import docker.auth
import docker.credentials
import docker.errors
import docker.utils
import docker.utils.config

from overweave.core.errors import ConnectionProblem, EngineError, EngineSilent, UsageError
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json
from overweave.remote.facts.base.parsing import PARSE_ERRORS, describe_parse_error

from .calls import OpenStream
from .http import PLACEHOLDER_HOST, EndlessAnswer, StreamAdapter, StreamSession
from .pipeline import Pipeline

CALL_TIMEOUT_SECONDS = 120
"""How long one call may stay silent, as when an image is pulled, loaded or unpacked on a slow disk."""
READ_SECONDS = 30
"""How long a call that only reads may stay silent."""
REGISTRY_SECONDS = 20
"""How long a look-up in a registry may stay silent. An engine gives up on a silent registry after 15 s, and
says why."""


class DockerStreamClient(StreamSession, docker.APIClient):  # type: ignore[misc]
    """A Docker SDK client that sends all requests over streams to the engine's socket, instead of over
    TCP."""

    def __init__(self, open_stream: OpenStream, *, is_dry_run: bool) -> None:
        adapter = StreamAdapter(open_stream, timeout=CALL_TIMEOUT_SECONDS, is_dry_run=is_dry_run)
        super().__init__(
            adapter, base_url=f"tcp://{PLACEHOLDER_HOST}:2375", version="auto", timeout=CALL_TIMEOUT_SECONDS
        )

    def _retrieve_server_version(self) -> Json:
        """Return the engine's API version from /_ping, which has it since Docker 1.13.

        The SDK's own way is only the fallback: it asks /version, for which the engine starts programs.
        """
        version = self._get(self._url("/_ping", versioned_api=False)).headers.get("Api-Version", "")
        return version if re.fullmatch(r"1\.[0-9]{2}", version) else super()._retrieve_server_version()

    def _get(self, url: str, **kwargs: Any) -> Any:
        """Send a GET request, by default with the shorter timeout for reads."""
        # The engine has the answer to a read ready.
        return super()._get(url, **{"timeout": READ_SECONDS} | kwargs)

    def supports_api_version(self, version: str) -> bool:
        """Return whether the engine's API has at least this version."""
        return bool(docker.utils.version_gte(self.api_version, version))

    def hang_up(self) -> None:
        """Close all connections to the engine. The next call opens a new one."""
        self._adapter.hang_up()

    def get_json(self, path: str, pipeline: Pipeline | None = None) -> Json:
        """Return the answer to a GET request, from the ``pipeline`` if it is the next one there."""
        if pipeline and pipeline.is_next(path):
            response = pipeline.read_next(self._adapter, f"/v{self.api_version}", READ_SECONDS)
        else:
            response = self._get(self._url(path))
        return self._result(response, json=True)

    def find_in_registry(self, image: str) -> Json:
        """Let the engine look up an image in its registry, with the operator's login, as for a pull."""
        login = docker.auth.get_config_header(self, docker.auth.resolve_repository_name(image)[0])
        url, headers = self._url("/distribution/{0}/json", image), {"X-Registry-Auth": login} if login else {}
        return self._result(self._get(url, headers=headers, timeout=REGISTRY_SECONDS), json=True)

    def end_gracefully(self, container: str, verb: str) -> None:
        """Stop or restart a container, and wait for its own grace period, where the SDK assumes 10 s."""
        seconds = int(self.inspect_container(container)["Config"].get("StopTimeout") or 0)
        url = self._url("/containers/{0}/{1}", container, verb)
        self._raise_for_status(self._post(url, timeout=CALL_TIMEOUT_SECONDS + max(seconds, 0)))

    def send_json(self, path: str, body: Mapping[str, Json], **params: Any) -> Json:
        """POST a JSON body to an API path, with ``params`` as the query string, and return the decoded
        answer."""
        response = self._post_json(self._url(path), data=dict(body), params=params)
        return self._result(response, json=bool(response.content))


@contextlib.contextmanager
def translate_sdk_errors(action: str, host: str) -> Iterator[None]:
    """Raise the Docker SDK's errors in the block as Overweave's own. ``action`` names the call in their
    messages."""
    try:
        yield
    except docker.errors.APIError as e:
        status = e.response.status_code if e.response is not None else 0
        raise EngineError(
            f"{action}: {to_safe_line(e.explanation or str(e))}", status=status, host=host
        ) from e
    except PARSE_ERRORS as e:
        raise EngineError(
            f"{action}: the engine's answer can't be read: {describe_parse_error(e)}", host=host
        ) from e
    except (docker.errors.DockerException, OSError, EOFError) as e:
        cause = next(
            (c for c in _walk_exception_chain(e) if isinstance(c, ConnectionProblem | EndlessAnswer)), None
        )
        if isinstance(cause, ConnectionProblem):
            raise cause from e
        if cause is not None:
            raise EngineError(f"{action}: the engine sends {cause}", host=host) from e
        if any(isinstance(c, TimeoutError) for c in _walk_exception_chain(e)):
            raise EngineSilent(
                f"{action}: the engine hangs: it accepted the call, but does not answer", host=host
            ) from e
        if problem := _find_docker_config_error(e):
            raise problem from e
        if not any(isinstance(c, OSError | EOFError) for c in _walk_exception_chain(e)):
            raise EngineError(f"{action}: {to_safe_line(e)}", host=host) from e
        raise EngineError(
            f"{action}: the engine does not answer",
            host=host,
            hint="see `systemctl status docker` and `journalctl -u docker` on the host",
        ) from e


def _walk_exception_chain(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__


def _find_docker_config_error(error: BaseException) -> UsageError | None:
    """Return a `UsageError` if ``error`` was caused by the local Docker client configuration, from which
    the SDK reads registry logins; otherwise None.

    The error names this machine rather than a host, so that it is reported once for the whole fleet.
    """
    config_errors = (docker.errors.InvalidConfigFile, docker.credentials.StoreError)
    message = next(
        (to_safe_line(e) for e in _walk_exception_chain(error) if isinstance(e, config_errors)), ""
    )
    if not message:
        return None
    return UsageError(
        f"{docker.utils.config.find_config_file()}: {message}",
        host="this machine",
        hint="correct that file: its `auths`, `credsStore` and `credHelpers` are for registries",
    )
