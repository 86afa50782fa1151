"""A client of the HTTP API and the schema registry that uses all brokers in turn, like a load balancer."""

import base64
import http.client
import json
import logging
import random
import select
import ssl
import time
from http import HTTPStatus
from typing import Any, NamedTuple

from harness import TIMEOUT_SECONDS, CheckFailed

from .cluster import HTTP_PORT, Cluster
from .history import Record

REQUEST_SECONDS = 3.0
# The client avoids a broker for this long after a request to it has failed.
AVOID_SECONDS = 15.0
_log = logging.getLogger(__name__)


class Response(NamedTuple):
    status: int
    body: Any

    def is_unavailable(self) -> bool:
        return self.status == HTTPStatus.TOO_MANY_REQUESTS or self.status >= HTTPStatus.INTERNAL_SERVER_ERROR

    def succeeded(self) -> bool:
        """Returns False if the cluster is unavailable. Any other error fails the check."""
        if self.status >= HTTPStatus.BAD_REQUEST and not self.is_unavailable():
            raise CheckFailed(f"a broker rejected a valid request: {self}")
        return not self.is_unavailable()


class HttpClient:
    """Only one thread at a time may use a client."""

    def __init__(self, cluster: Cluster, user: str) -> None:
        context = ssl.create_default_context(cafile=cluster.ca_file)
        self._connections = [http.client.HTTPSConnection(host, HTTP_PORT, timeout=REQUEST_SECONDS, context=context) for host in cluster.addresses]
        random.shuffle(self._connections)
        self._avoided_until = dict.fromkeys(self._connections, 0.0)
        credentials = base64.b64encode(f"{user}:{cluster.password(user)}".encode()).decode()
        self._headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}

    def request(self, method: str, path: str, body: object = None) -> Response:
        """Sends the request once. Without a response, it returns status 504 like a proxy."""
        connection = self._next_connection()
        try:
            connection.request(method, path, None if body is None else json.dumps(body).encode(), self._headers)
            received = connection.getresponse()
            response = Response(received.status, json.loads(received.read() or "{}"))
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            response = Response(HTTPStatus.GATEWAY_TIMEOUT, {"detail": repr(error)})
        if response.is_unavailable():
            _log.warning("%s %s at %s: %s", method, path, connection.host, response)
            self._avoided_until[connection] = time.monotonic() + AVOID_SECONDS
        return response

    def get(self, path: str) -> Response:
        """Repeats the request while the cluster is unavailable."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (response := self.request("GET", path)).is_unavailable():
            if time.monotonic() > deadline:
                raise CheckFailed(f"GET {path} still fails after {TIMEOUT_SECONDS} s: {response}")
            time.sleep(0.25)
        return response

    def read(self, topic: str, partition: int, offset: int, limit: int) -> list[Record]:
        """Returns no records if the cluster is unavailable."""
        response = self.request("GET", f"/api/v1/topics/{topic}/records?partitions={partition}&from={offset}&limit={limit}")
        return [parse_record(record) for record in response.body["records"]] if response.succeeded() else []

    def _next_connection(self) -> http.client.HTTPSConnection:
        now = time.monotonic()
        connection = min(self._connections, key=lambda candidate: max(now, self._avoided_until[candidate]))
        self._connections.remove(connection)
        self._connections.append(connection)
        # An idle connection is readable only if the broker has closed it. The next request then opens a new one.
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            connection.close()
        return connection


def parse_record(record: Any) -> Record:
    return Record(record["partition"], record["offset"], record["key"]["text"], record["value"]["text"].encode())
