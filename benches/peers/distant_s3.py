"""Runs SeaweedFS on loopback behind a proxy that delays each request, as a distant S3 server would."""

import contextlib
import fcntl
import json
import os
import shutil
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from clusters import TARGET, run, wait_until

PORT = 19400
DELAY_SECONDS = 0.05
PIPE_BYTES = 1 << 18
KEY, SECRET = "benchmark", "benchmark-secret"


def forward(source: socket.socket, sink: socket.socket, before_sending: Callable[[], None]) -> None:
    """Moves bytes within the kernel until either side closes, so that the proxy takes little CPU time from the brokers."""
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    pipe_out, pipe_in = os.pipe()
    with contextlib.suppress(PermissionError):
        fcntl.fcntl(pipe_in, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    with contextlib.suppress(OSError):
        while count := os.splice(source.fileno(), pipe_in, PIPE_BYTES):
            before_sending()
            while count:
                count -= os.splice(pipe_out, sink.fileno(), count)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
    os.close(pipe_out)
    os.close(pipe_in)


class DelayedConnection(socketserver.BaseRequestHandler):
    """An HTTP/1.1 connection without pipelining: the client's first bytes after a response begin the next request."""

    def handle(self) -> None:
        in_request = threading.Event()

        def delay() -> None:
            if not in_request.is_set():
                in_request.set()
                time.sleep(DELAY_SECONDS)

        with socket.create_connection(("127.0.0.1", PORT)) as server:
            responses = threading.Thread(target=forward, args=(server, self.request, in_request.clear))
            responses.start()
            forward(self.request, server, delay)
            responses.join()


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 1024


def install() -> str:
    """Returns the program, which it takes from PATH or else installs from conda-forge."""
    if found := shutil.which("weed"):
        return found
    home = TARGET / "tools/seaweedfs"
    if not (home / "bin/weed").exists():
        run("micromamba", "create", "-y", "-q", "-p", home, "-c", "conda-forge", "seaweedfs=4.18")
    return str(home / "bin/weed")


def put(path: str, body: str) -> bool:
    signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{KEY}:{SECRET}", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    request = ["-X", "PUT", "-H", "content-type: text/plain", "-d", body, f"http://127.0.0.1:{PORT}/{path}"]
    return subprocess.run(["curl", "-fs", "-m", "20", "--noproxy", "*", *signing, *request], capture_output=True, check=False).returncode == 0


@contextlib.contextmanager
def distant_s3(directory: Path) -> Iterator[list[str]]:
    """Yields a broker's flags for the store. The server has a low priority, because a real one uses none of the brokers' cores."""
    directory.mkdir()
    identity = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    credentials = directory / "credentials"
    credentials.write_text(f"AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
    command = ["nice", install(), "-logtostderr", "server", f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]
    command += ["-master.telemetry=false", "-master.electionTimeout=1s", "-master.volumeSizeLimitMB=4096", "-volume.max=100"]
    command += ["-filer", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]
    command += [f"-{service}.port={port}" for port, service in enumerate(("s3", "master", "volume", "filer"), PORT)]
    with contextlib.ExitStack() as stack:
        log = stack.enter_context((directory / "weed.out").open("w"))
        server = stack.enter_context(subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        stack.callback(server.kill)
        wait_until(lambda: put("cairn", ""), "SeaweedFS to create a bucket", 120)
        wait_until(lambda: put("cairn/probe", "probe"), "SeaweedFS to store an object", 120)
        proxy = stack.enter_context(Proxy(("127.0.0.1", 0), DelayedConnection))
        threading.Thread(target=proxy.serve_forever).start()
        stack.callback(proxy.shutdown)
        endpoint = f"http://127.0.0.1:{proxy.server_address[1]}"
        yield [f"--remote-store=s3://cairn/data?endpoint={endpoint}", f"--remote-store-credentials={credentials}"]
