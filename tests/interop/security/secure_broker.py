"""Creates credentials and runs one secured broker on loopback."""

import base64
import json
import os
import random
import secrets
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clients import CERTIFICATE, OAUTHBEARER, TIMEOUT_SECONDS, CheckError, Login

HOST = "127.0.0.1"
USERNAME = "password-app"
TOKEN_SUBJECT = "token-app"
CERTIFICATE_NAME = "certificate-app"
ISSUER = "https://issuer.invalid"
AUDIENCE = "cairn"
KEY_ID = "interop"
# Each principal may read and write only the topics with its prefix, so a login as the wrong principal fails.
TOPIC_PREFIXES = {
    f"User:{USERNAME}": "password.",
    f"User:{TOKEN_SUBJECT}": "token.",
    f"User:CN={CERTIFICATE_NAME}": "certificate.",
}
# These are below the ephemeral range, so the kernel cannot give a stopped broker's port to another socket.
_UNUSED_PORTS = iter(random.sample(range(20_000, 32_000), 1_000))


def topic_prefix(mechanism: str) -> str:
    return {OAUTHBEARER: "token.", CERTIFICATE: "certificate."}.get(mechanism, "password.")


def free_address() -> str:
    """Returns a free address that no earlier call has returned."""
    for port in _UNUSED_PORTS:
        try:
            socket.create_server((HOST, port)).close()
        except OSError:
            continue
        return f"{HOST}:{port}"
    raise CheckError("no free ports")


def _environment() -> dict[str, str]:
    """Returns the environment without the variables that would configure the broker or select a profile."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_")}
    return {**inherited, "CAIRN_PROFILE": ""}


def _run(*command: str | Path, stdin: bytes = b"") -> bytes:
    done = subprocess.run(command, input=stdin, env=_environment(), capture_output=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise CheckError(f"`{' '.join(map(str, command))}` failed: {done.stderr.decode()}")
    return done.stdout


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Credentials:
    """A password, a signed token and a client certificate in one directory, with their CA and signing key."""

    def __init__(self, cairn: Path, directory: Path) -> None:
        directory.mkdir()
        self.security_dir = directory / "security"
        self.ca_file = self.security_dir / "clients/ca.pem"
        self.password_file = directory / "password"
        self.jwks_file = directory / "jwks.json"
        self._token_file = directory / "token"
        _run(cairn, "security", "init", self.security_dir, "--hosts", "localhost", "--client", CERTIFICATE_NAME)
        self.password_file.write_text(secrets.token_urlsafe() + "\n")
        self._issue_token(directory / "signing.key")

    def _issue_token(self, key_file: Path) -> None:
        """Generates an RSA key, and writes its JWKS and an RS256 token that is valid for an hour."""
        _run("openssl", "genrsa", "-f4", "-out", key_file, "2048")
        modulus = _run("openssl", "rsa", "-in", key_file, "-noout", "-modulus").decode().removeprefix("Modulus=")
        key = {"kty": "RSA", "alg": "RS256", "use": "sig", "kid": KEY_ID, "e": "AQAB", "n": _base64url(bytes.fromhex(modulus))}
        self.jwks_file.write_text(json.dumps({"keys": [key]}))
        now = int(time.time())
        header = {"alg": "RS256", "typ": "JWT", "kid": KEY_ID}
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": "00u1a2b3c", "client_id": TOKEN_SUBJECT, "iat": now, "exp": now + 3600}
        message = ".".join(_base64url(json.dumps(part).encode()) for part in (header, claims))
        signature = _run("openssl", "dgst", "-sha256", "-sign", key_file, stdin=message.encode())
        self._token_file.write_text(f"{message}.{_base64url(signature)}")

    def variables(self, mechanism: str) -> dict[str, str]:
        """Returns the environment variables that give an adapter the credentials for a mechanism."""
        if mechanism == CERTIFICATE:
            stem = self.security_dir / "clients" / CERTIFICATE_NAME
            return {"INTEROP_CERT_FILE": f"{stem}.pem", "INTEROP_KEY_FILE": f"{stem}.key"}
        if mechanism == OAUTHBEARER:
            return {"INTEROP_SASL_MECHANISM": mechanism, "INTEROP_TOKEN_FILE": str(self._token_file)}
        return {
            "INTEROP_SASL_MECHANISM": mechanism,
            "INTEROP_USERNAME": USERNAME,
            "INTEROP_PASSWORD_FILE": str(self.password_file),
        }


class Broker:
    """A broker with a SASL listener and an mTLS listener. Its data survives between runs."""

    def __init__(self, programs: Path, scratch: Path) -> None:
        self._programs = programs
        self._scratch = scratch
        self._trusted = Credentials(programs / "cairn", scratch / "trusted")
        self._untrusted = Credentials(programs / "cairn", scratch / "untrusted")
        self._sasl, self._mtls, self._grpc, self._internal = (free_address() for _ in range(4))
        self.log_file = scratch / "broker.log"

    def login(self, mechanism: str, *, valid: bool = True, bootstrap: str | None = None) -> Login:
        """Returns a client's settings. An invalid login has the right name and a wrong password, signature or CA."""
        credentials = self._trusted if valid else self._untrusted
        variables = {"INTEROP_CA_FILE": str(self._trusted.ca_file), **credentials.variables(mechanism)}
        return Login(bootstrap or (self._mtls if mechanism == CERTIFICATE else self._sasl), variables)

    def admin(self, *words: str | Path) -> str:
        """Runs `cairn` as the superuser and returns its output."""
        password_file = self._trusted.security_dir / "clients/admin.password"
        login: list[str | Path] = ["--ca-file", self._trusted.ca_file, "--username", "admin", "--password-file", password_file]
        return _run(self._programs / "cairn", "--broker", self._grpc, *login, *words).decode()

    def create_topic(self, name: str) -> None:
        self.admin("topic", "create", name, "--partitions", "1")

    def grant_access(self) -> None:
        """Creates the user and the ACLs."""
        if "enforce" not in (mode := self.admin("acl", "mode")):
            raise CheckError(f"the broker does not enforce ACLs: {mode}")
        self.admin("user", "create", USERNAME, "--from-file", self._trusted.password_file)
        for principal, prefix in TOPIC_PREFIXES.items():
            self.admin("acl", "allow", principal, "--operation", "read,write", "--topic", prefix, "--prefixed")
            self.admin("acl", "allow", principal, "--operation", "read", "--group", "*")

    @contextmanager
    def running(self, *extra_flags: str) -> Iterator[None]:
        """Runs the broker for the duration of the block."""
        flags = {
            "data-dir": self._scratch / "data",
            "security-dir": self._trusted.security_dir / "broker-1",
            "listen-kafka": self._sasl,
            "listen-grpc": self._grpc,
            "listen-internal": self._internal,
            "listen-http": "off",
            "listeners": f"kafka://{self._mtls}?name=mtls&tls=on&auth=mtls",
            "oauth-issuer": ISSUER,
            "oauth-audience": AUDIENCE,
            "oauth-user-claim": "email,client_id",
            "oauth-jwks": self._trusted.jwks_file,
            "group-initial-rebalance-delay-ms": 0,
        }
        command = [str(self._programs / "cairn-broker"), *(f"--{name}={value}" for name, value in flags.items())]
        with self.log_file.open("ab") as log:
            process = subprocess.Popen([*command, *extra_flags], env=_environment(), stdout=log, stderr=log)
        try:
            self._wait_until_ready(process)
            yield
            if process.poll() is not None:
                raise CheckError(f"the broker exited with status {process.returncode}")
        finally:
            process.terminate()
            try:
                process.wait(TIMEOUT_SECONDS)
            finally:
                process.kill()

    def _wait_until_ready(self, process: subprocess.Popen[bytes]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            try:
                self.admin("cluster", "health")
                return
            except CheckError:
                if process.poll() is not None or time.monotonic() > deadline:
                    raise
                time.sleep(0.2)
