"""A minimal Kubernetes client on the standard library."""

import base64
import json
import ssl
from collections.abc import Iterator
from http import HTTPStatus
from http.client import HTTPResponse
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

Object = dict[str, Any]

# A watch ends after this time, so that a connection that has died silently is noticed.
WATCH_SECONDS = 60
# Longer than a watch, which may be silent until it ends.
TIMEOUT_SECONDS = WATCH_SECONDS + 10


class Client:
    """Sends requests to an API server. Failed requests raise `OSError` or `HTTPException`."""

    def __init__(self, kubeconfig: Path) -> None:
        """Reads a kubeconfig in JSON that has one cluster, and one user with a token."""
        config = json.loads(kubeconfig.read_text())
        cluster = config["clusters"][0]["cluster"]
        tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
        self.opener = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
        self.server: str = cluster["server"]
        self.token: str = config["users"][0]["user"]["token"]

    def get(self, path: str) -> Object:
        """Returns an object or a list."""
        with self._send("GET", path) as response:
            found: Object = json.load(response)
            return found

    def apply(self, path: str, desired: Object) -> bool:
        """Creates or updates an object with server-side apply. Returns whether it was created."""
        with self._send("PATCH", f"{path}?fieldManager=boats&force=true", desired) as response:
            response.read()
            return response.status == HTTPStatus.CREATED

    def watch(self, path: str, version: str) -> Iterator[Object]:
        """Yields the events of a list after a resource version, until the server ends the watch."""
        query = f"watch=true&resourceVersion={version}&timeoutSeconds={WATCH_SECONDS}"
        with self._send("GET", f"{path}?{query}") as response:
            unfinished = b""
            # Unlike `readline`, this raises an error if the connection breaks.
            while chunk := response.read1():
                *lines, unfinished = (unfinished + chunk).split(b"\n")
                yield from map(json.loads, lines)

    def _send(self, method: str, path: str, patch: Object | None = None) -> HTTPResponse:
        request = Request(self.server + path, method=method, headers={"Authorization": f"Bearer {self.token}"})
        if patch is not None:
            request.data = json.dumps(patch).encode()
            request.add_header("Content-Type", "application/apply-patch+yaml")
        response: HTTPResponse = self.opener.open(request, timeout=TIMEOUT_SECONDS)
        return response
