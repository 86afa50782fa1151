"""The stores of a warehouse, with the settings that a worker and each reader need for them."""

import base64
import json
import secrets
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from all_features.cluster import try_run
from pyarrow.fs import FileSelector
from pyiceberg.io.pyarrow import PyArrowFileIO

from .site import Site

PORT = 9000
ADDRESS = f"127.0.0.1:{PORT}"
SEAWEEDFS_CATALOG = "http://127.0.0.1:8181"
START_SECONDS = 30
BUCKET = "lake"


class Store:
    """Accesses files by their Iceberg locations. `properties` configure PyIceberg."""

    # The location of the warehouse, whose parent belongs to somebody else.
    warehouse: str

    def __init__(self, properties: dict[str, str]) -> None:
        self.properties = {"py-io-impl": "pyiceberg.io.pyarrow.PyArrowFileIO", **properties}
        self.io = PyArrowFileIO(properties)

    def url(self, location: str) -> str:
        """Returns Cairn's spelling of a location."""
        return location

    def worker_flags(self) -> list[str]:
        return [f"--warehouse={self.warehouse}"]

    def duckdb_secret(self) -> str:
        return ""

    def chdb_table(self, location: str) -> str:
        return f"icebergLocal('{location.removeprefix('file://')}')"

    def read(self, location: str) -> bytes:
        with self.io.new_input(location).open() as file:
            return bytes(file.read())

    def write(self, location: str, content: bytes) -> None:
        with self.io.new_output(location).create(overwrite=True) as file:
            file.write(content)

    def create(self, location: str, content: bytes) -> bool:
        """Writes a file atomically, if its name is free."""
        raise NotImplementedError

    def sizes(self, directory: str) -> dict[str, int]:
        """Returns the size of each file below a directory, by its location."""
        file_system, path = self._locate(directory)
        found = file_system.get_file_info(FileSelector(path, allow_not_found=True, recursive=True))
        return {directory + info.path.removeprefix(path): info.size for info in found if info.is_file}

    def _locate(self, location: str) -> tuple[Any, str]:
        scheme, host, path = self.io.parse_location(location)
        return self.io.fs_by_scheme(scheme, host), path


class Folder(Store):
    def __init__(self, scratch: Path) -> None:
        super().__init__({})
        self.path = scratch / BUCKET / "cairn"
        self.path.mkdir(parents=True)
        self.warehouse = f"file://{self.path}"

    def write(self, location: str, content: bytes) -> None:
        self._stage(location, content).replace(location.removeprefix("file://"))

    def create(self, location: str, content: bytes) -> bool:
        staged = self._stage(location, content)
        try:
            Path(location.removeprefix("file://")).hardlink_to(staged)
        except FileExistsError:
            return False
        finally:
            staged.unlink()
        return True

    def _stage(self, location: str, content: bytes) -> Path:
        staged = Path(location.removeprefix("file://")).with_name(f"staged-{secrets.token_hex(8)}")
        staged.parent.mkdir(parents=True, exist_ok=True)
        staged.write_bytes(content)
        return staged


class S3(Store):
    """A client of SeaweedFS."""

    KEY_ID = "cairn"
    KEY = "a-key-for-tests"

    def __init__(self, scratch: Path) -> None:
        keys = {"s3.access-key-id": self.KEY_ID, "s3.secret-access-key": self.KEY}
        super().__init__({"s3.endpoint": f"http://{ADDRESS}", "s3.region": "us-east-1", **keys})
        self.warehouse = f"s3://{BUCKET}/cairn"
        self.worker_endpoint = f"http://{ADDRESS}"
        self._scratch = scratch

    def worker_flags(self) -> list[str]:
        credentials = self._scratch / "s3.credentials"
        # A worker that has just started may be reading the file.
        if not credentials.exists():
            credentials.write_text(f"AWS_ACCESS_KEY_ID={self.KEY_ID}\nAWS_SECRET_ACCESS_KEY={self.KEY}\n")
        return [f"--warehouse={self.warehouse}?endpoint={self.worker_endpoint}", f"--warehouse-credentials={credentials}"]

    def duckdb_secret(self) -> str:
        return f"create secret (type s3, key_id '{self.KEY_ID}', secret '{self.KEY}', endpoint '{ADDRESS}', url_style 'path', use_ssl false)"

    def chdb_table(self, location: str) -> str:
        return f"icebergS3('http://{ADDRESS}/{location.removeprefix('s3://')}', '{self.KEY_ID}', '{self.KEY}')"

    def create(self, location: str, content: bytes) -> bool:
        status = self.put(location.removeprefix("s3://"), content, "If-None-Match: *")
        if status not in (200, 409, 412):
            raise OSError(f"PUT {location} returned status {status}")
        return status == 200

    def put(self, path: str, content: bytes, *headers: str) -> int:
        """Returns the response's status, or 0."""
        body = self._scratch / f"body-{secrets.token_hex(8)}"
        body.write_bytes(content)
        signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{self.KEY_ID}:{self.KEY}"]
        options = [f"-H{header}" for header in ("x-amz-content-sha256: UNSIGNED-PAYLOAD", "Content-Type: application/json", *headers)]
        request = ["-X", "PUT", "--data-binary", f"@{body}", f"http://{ADDRESS}/{path}"]
        done = try_run(["curl", "-s", "--max-time", "30", "-o", str(body), "-w", "%{http_code}", *signature, *options, *request])
        body.unlink()
        return int(done.stdout)


class SeaweedFs(S3):
    """Runs the server. With `has_catalog`, the whole bucket belongs to the server's REST catalog."""

    def __init__(self, site: Site, *, has_catalog: bool = False) -> None:
        super().__init__(site.directories.scratch)
        self._site = site
        directory = site.directories.scratch / "seaweedfs"
        directory.mkdir()
        identity = {"name": "cairn", "credentials": [{"accessKey": self.KEY_ID, "secretKey": self.KEY}], "actions": ["Admin"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        flags = [f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-volume.max=30"]
        flags += ["-master.telemetry=false", "-master.electionTimeout=1s", "-master.volumeSizeLimitMB=100"]
        flags += ["-filer", f"-filer.localSocket={directory}/filer.sock", "-s3", f"-s3.localSocket={directory}/s3.sock"]
        flags += [f"-s3.port={PORT}", f"-s3.port.iceberg={8181 if has_catalog else 0}", f"-s3.config={directory}/s3.json"]
        self.server = site.start("seaweedfs", ["weed", "-logtostderr", "server", *flags])
        if has_catalog:
            self.warehouse = f"s3://{BUCKET}"
            self._require("a table bucket", lambda: self.put("buckets", json.dumps({"name": BUCKET}).encode()) in (200, 409))
        else:
            self._require("a bucket", lambda: self.put(BUCKET, b"") in (200, 409))
            self.wait_until_ready()

    def _require(self, what: str, condition: Callable[[], bool]) -> None:
        """On a busy machine, SeaweedFS's filer can miss the only announcement of its lock servers. It then needs a restart."""
        if not self._site.supervisor.wait(condition, START_SECONDS, interval=2):
            self._site.report(f"restarting SeaweedFS after waiting for {what}")
            self.server.kill()
            self.server.start()
            self._site.supervisor.require(what, condition)

    def wait_until_ready(self) -> None:
        """After a start, the server responds before it has found its volumes."""

        def can_read_all() -> bool:
            with suppress(OSError):
                is_writable = self.put(f"{BUCKET}/ready", b"ready") == 200
                return is_writable and all(len(self.read(name)) == size for name, size in list(self.sizes(f"s3://{BUCKET}").items())[::50])
            return False

        self._require("SeaweedFS's volumes", can_read_all)


class Azurite(Store):
    """Runs the server."""

    ACCOUNT = "devstoreaccount1"
    KEY = base64.b64encode(b"a key for tests").decode()
    ENDPOINT = f"http://{ADDRESS}/{ACCOUNT}"
    # Without DfsEndpoint, DuckDB would send its requests for an abfss:// location to Microsoft.
    CONNECTION = f"DefaultEndpointsProtocol=http;AccountName={ACCOUNT};AccountKey={KEY};BlobEndpoint={ENDPOINT};DfsEndpoint={ENDPOINT}"

    def __init__(self, site: Site) -> None:
        endpoints = {f"adls.{api}-storage-{key}": value for api in ("blob", "dfs") for key, value in (("authority", ADDRESS), ("scheme", "http"))}
        super().__init__({"adls.account-name": self.ACCOUNT, "adls.account-key": self.KEY, **endpoints})
        self.warehouse = f"abfss://{BUCKET}/cairn"
        self._credentials = site.directories.scratch / "azure.credentials"
        self._credentials.write_text(f"AZURE_STORAGE_KEY={self.KEY}\n")
        flags = ["--blobHost", "127.0.0.1", "--blobPort", str(PORT), "--inMemoryPersistence", "--skipApiVersionCheck", "--disableTelemetry", "--silent"]
        server = site.start("azurite", ["env", f"AZURITE_ACCOUNTS={self.ACCOUNT}:{self.KEY}", site.tools / "azurite/node_modules/.bin/azurite-blob", *flags])
        site.supervisor.require("Azurite", lambda: "successfully listens" in server.log.read_text())
        file_system, _ = self._locate(self.warehouse)
        file_system.create_dir(BUCKET)

    def url(self, location: str) -> str:
        return location.replace("abfss://", "az://")

    def worker_flags(self) -> list[str]:
        url = f"{self.url(self.warehouse)}?account={self.ACCOUNT}&endpoint={self.ENDPOINT}"
        return [f"--warehouse={url}", f"--warehouse-credentials={self._credentials}"]

    def duckdb_secret(self) -> str:
        return f"create secret (type azure, connection_string '{self.CONNECTION}')"

    def chdb_table(self, location: str) -> str:
        return f"icebergAzure('{self.CONNECTION}', '{BUCKET}', '{location.removeprefix(f'abfss://{BUCKET}/')}')"
