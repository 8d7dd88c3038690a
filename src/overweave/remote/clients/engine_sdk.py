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
from overweave.core.printable import one_line
from overweave.core.protocols import Json
from overweave.remote.facts.parsing import NONSENSE, reason_of

from .calls import OpenStream
from .http import NOWHERE, EndlessAnswer, StreamAdapter, StreamSession

SECONDS = 120
"""How long one call may stay silent, as when an image is pulled, loaded or unpacked on a slow disk."""
READ_SECONDS = 30
"""The same for a call that only reads."""
REGISTRY_SECONDS = 20
"""The same for a look-up in a registry. An engine gives up on a silent one after 15 s, and says why."""


class Client(StreamSession, docker.APIClient):  # type: ignore[misc]
    """The SDK's client, which sends everything through our adapter."""

    def __init__(self, open_stream: OpenStream) -> None:
        adapter = StreamAdapter(open_stream, timeout=SECONDS)
        super().__init__(adapter, base_url=f"tcp://{NOWHERE}:2375", version="auto", timeout=SECONDS)

    def _retrieve_server_version(self) -> Json:
        """The SDK asks /version, for which the engine starts programs. Since 1.13 a ping tells it, too."""
        version = self._get(self._url("/_ping", versioned_api=False)).headers.get("Api-Version", "")
        return version if re.fullmatch(r"1\.[0-9]{2}", version) else super()._retrieve_server_version()

    def _get(self, url: str, **kwargs: Any) -> Any:
        # The engine has the answer to a read ready.
        return super()._get(url, **{"timeout": READ_SECONDS} | kwargs)

    def has_version(self, version: str) -> bool:
        return bool(docker.utils.version_gte(self.api_version, version))

    def hang_up(self) -> None:
        self._adapter.hang_up()

    def get_json(self, path: str) -> Json:
        return self._result(self._get(self._url(path)), json=True)

    def find_in_registry(self, image: str) -> Json:
        """With the operator's login, as a pull has it."""
        login = docker.auth.get_config_header(self, docker.auth.resolve_repository_name(image)[0])
        url, headers = self._url("/distribution/{0}/json", image), {"X-Registry-Auth": login} if login else {}
        return self._result(self._get(url, headers=headers, timeout=REGISTRY_SECONDS), json=True)

    def send_json(self, path: str, body: Mapping[str, Json], **params: Any) -> Json:
        response = self._post_json(self._url(path), data=dict(body), params=params)
        return self._result(response, json=bool(response.content))


@contextlib.contextmanager
def our_errors(doing: str, host: str) -> Iterator[None]:
    try:
        yield
    except docker.errors.APIError as e:
        status = e.response.status_code if e.response is not None else 0
        raise EngineError(f"{doing}: {one_line(e.explanation or str(e))}", status=status, host=host) from e
    except NONSENSE as e:
        raise EngineError(f"{doing}: the engine's answer can't be read: {reason_of(e)}", host=host) from e
    except (docker.errors.DockerException, OSError, EOFError) as e:
        cause = next((c for c in _chain(e) if isinstance(c, ConnectionProblem | EndlessAnswer)), None)
        if isinstance(cause, ConnectionProblem):
            raise cause from e
        if cause is not None:
            raise EngineError(f"{doing}: the engine sends {cause}", host=host) from e
        if any(isinstance(c, TimeoutError) for c in _chain(e)):
            raise EngineSilent(
                f"{doing}: the engine hangs: it accepted the call, but does not answer", host=host
            ) from e
        if problem := _problem_of_docker_config(e):
            raise problem from e
        if not any(isinstance(c, OSError | EOFError) for c in _chain(e)):
            raise EngineError(f"{doing}: {one_line(e)}", host=host) from e
        raise EngineError(
            f"{doing}: the engine does not answer",
            host=host,
            hint="see `systemctl status docker` and `journalctl -u docker` on the host",
        ) from e


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__


def _problem_of_docker_config(error: BaseException) -> UsageError | None:
    """The SDK reads the operator's own settings of Docker, which say how to log in to registries. They are
    the same for all hosts, so their error is reported once."""
    wrong = (docker.errors.InvalidConfigFile, docker.credentials.StoreError)
    said = next((one_line(e) for e in _chain(error) if isinstance(e, wrong)), "")
    if not said:
        return None
    return UsageError(
        f"{docker.utils.config.find_config_file()}: {said}",
        host="this machine",
        hint="correct that file: its `auths`, `credsStore` and `credHelpers` are for registries",
    )
