"""A TCP proxy that measures how long a client's connections stay in use. It forwards TLS without decrypting it."""

import select
import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress


class Proxy(socketserver.ThreadingTCPServer):
    """Listens on a free port. Set `target` before a client connects."""

    daemon_threads = True

    def __init__(self, host: str) -> None:
        super().__init__((host, 0), _Forwarder)
        self.address = f"{host}:{self.server_address[1]}"
        self.target = ""
        self._lock = threading.Lock()
        self._longest_use = 0.0

    def record_response(self, connection_age: float) -> None:
        with self._lock:
            self._longest_use = max(self._longest_use, connection_age)

    def has_responses(self) -> bool:
        with self._lock:
            return self._longest_use > 0

    def take_longest_use(self) -> float:
        """Returns the age in seconds of the oldest connection that carried a response, and resets it."""
        with self._lock:
            longest, self._longest_use = self._longest_use, 0.0
        return longest

    @contextmanager
    def serving(self) -> Iterator[Proxy]:
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield self
        finally:
            self.shutdown()
            self.server_close()


class _Forwarder(socketserver.BaseRequestHandler):
    # A TLS alert, such as the close_notify that ends an idle connection, is shorter than this and is not a response.
    RESPONSE_BYTES_MIN = 40
    server: Proxy

    def handle(self) -> None:
        accepted = time.monotonic()
        host, port = self.server.target.split(":")
        with suppress(ConnectionError), socket.create_connection((host, int(port))) as broker:
            peers: dict[socket.socket, socket.socket] = {self.request: broker, broker: self.request}
            for side in peers:
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for source in select.select(list(peers), [], [])[0]:
                    if not (data := source.recv(1 << 16)):
                        return
                    if source is broker and len(data) >= self.RESPONSE_BYTES_MIN:
                        self.server.record_response(time.monotonic() - accepted)
                    peers[source].sendall(data)
