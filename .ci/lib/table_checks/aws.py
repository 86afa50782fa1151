"""Imitates the REST catalogs of AWS Glue and S3 Tables, as their documentation and public reports describe them.

botocore computes each request's signature again from the bytes that arrive.
"""

import json
import re
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl, quote

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from pyiceberg.catalog.rest import CreateTableRequest
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC
from pyiceberg.table import CommitTableRequest, Table
from pyiceberg.table.metadata import new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER

from .catalog import FileCatalog, metadata_file
from .feed import Feed, Warehouse
from .site import Site, expect
from .stores import S3, SeaweedFs

TABLE_BUCKET = "arn:aws:s3tables:us-east-1:111122223333:bucket/lake"
SESSION_TOKEN = "a/session+token=for-tests"
PROPERTIES = {"format-version", "write.metadata.delete-after-commit.enabled"}


class _Catalog(ThreadingHTTPServer):
    def __init__(self, store: S3, service: str, region: str, prefix: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.store = store
        self.service = service
        self.prefix = prefix
        self.signer = SigV4Auth(Credentials(store.KEY_ID, store.KEY), service, region)
        self.url = f"http://127.0.0.1:{self.server_port}/iceberg?signing-name={service}"
        self.locations: dict[str, str] = {}
        self.accepted = 0
        self.rejected = 0
        self.has_accepted_session = False
        Thread(target=self.serve_forever, daemon=True).start()

    def load(self, name: str) -> Table:
        return FileCatalog(self.store).load_table([self.locations[name]])

    def respond(self, method: str, path: str, body: bytes) -> tuple[HTTPStatus, object]:
        match method, path.removeprefix("/iceberg/v1/").replace(self.prefix, "PREFIX").split("/"):
            case "GET", ["config"]:
                return HTTPStatus.OK, {"defaults": {"prefix": self.prefix}, "overrides": {}}
            case "POST", ["PREFIX", "namespaces"]:
                return HTTPStatus.OK, json.loads(body)
            case "POST", ["PREFIX", "namespaces", "shop", "tables"]:
                request = CreateTableRequest.model_validate({"location": None, "partition-spec": None, "write-order": None} | json.loads(body))
                if bool(request.location) != (self.service == "glue") or not request.properties.keys() <= PROPERTIES:
                    return HTTPStatus.BAD_REQUEST, {"message": f"wrong location or properties: {request.location}, {request.properties}"}
                self._create(request)
                name = request.name
            case "GET", ["PREFIX", "namespaces", "shop", "tables", name] if name in self.locations:
                pass
            case "POST", ["PREFIX", "namespaces", "shop", "tables", name]:
                commit = CommitTableRequest.model_validate_json(body)
                FileCatalog(self.store).commit_table(self.load(name), commit.requirements, commit.updates)
            case _:
                return HTTPStatus.NOT_FOUND, {"message": path}
        table = self.load(name)
        return HTTPStatus.OK, {"metadata-location": table.metadata_location, "metadata": json.loads(table.metadata.model_dump_json())}

    def _create(self, request: Any) -> None:
        location = request.location or f"s3://{request.name}--table-s3"
        if not request.location:
            expect(self.store.put(location.removeprefix("s3://"), b"") == HTTPStatus.OK, f"cannot create {location}")
        spec = request.partition_spec or UNPARTITIONED_PARTITION_SPEC
        metadata = new_table_metadata(request.table_schema, spec, UNSORTED_SORT_ORDER, location, request.properties)
        self.store.create(metadata_file(location, 1), metadata.model_dump_json().encode())
        self.locations[request.name] = location


class _Handler(BaseHTTPRequestHandler):
    server: _Catalog

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, _, query = self.path.partition("?")
        token = self.headers.get("x-amz-security-token")
        if self._is_signed(path, query, body):
            self.server.accepted += 1
            self.server.has_accepted_session |= token == SESSION_TOKEN
            status, response = self.server.respond(self.command, path, body)
        else:
            self.server.rejected += 1
            status = HTTPStatus.FORBIDDEN
            response = {"message": f"wrong signature for x-amz-security-token:{token}"}
        content = json.dumps(response).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_POST = do_GET

    def _is_signed(self, path: str, query: str, body: bytes) -> bool:
        claim = re.fullmatch(r"AWS4-HMAC-SHA256 Credential=(\S+), SignedHeaders=(\S+), Signature=(\w+)", self.headers.get("Authorization", ""))
        if not claim:
            return False
        names = {"host", *claim[2].split(";"), *(name.lower() for name in self.headers if name.lower().startswith("x-amz-"))}
        headers = {name: self.headers[name] for name in names}
        request = AWSRequest(self.command, f"http://{self.headers['Host']}{path}", headers, body, dict(parse_qsl(query)))
        request.context["timestamp"] = self.headers["x-amz-date"]
        signer = self.server.signer
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        return bool(claim[1] == signer.scope(request) and claim[3] == signature and self.headers["x-amz-content-sha256"] == signer.payload(request))

    def log_message(self, *_: Any) -> None:
        pass


def _check_table(warehouse: Warehouse, catalog: _Catalog, name: str) -> None:
    warehouse.load = catalog.load
    feed = Feed(warehouse, name)
    feed.create_table("--format=json")
    feed.write({b'{"item": "tea"}': {"item": "tea"}})
    feed.wait()
    feed.write({'{"größe": "L"}'.encode(): {"größe": "L"}})
    feed.check({".item": "string", ".größe": "string"})
    expect(not catalog.rejected, f"botocore rejected {catalog.rejected} signatures")
    warehouse.site.report(f"botocore accepted {catalog.accepted} signatures")


def check_glue(site: Site) -> None:
    """The catalog is in another region than the store. The worker's keys then rotate to wrong ones, and to temporary ones."""
    store = SeaweedFs(site)
    catalog = _Catalog(store, "glue", "eu-west-1", "catalogs/111122223333:lake")
    warehouse = Warehouse(site, store, [f"--catalog={catalog.url}&signing-region=eu-west-1&warehouse=111122223333:lake"])
    _check_table(warehouse, catalog, "sales")

    def rotate(key: str) -> None:
        staged = site.directories.scratch / "staged.credentials"
        staged.write_text(f"AWS_ACCESS_KEY_ID={store.KEY_ID}\nAWS_SECRET_ACCESS_KEY={key}\nAWS_SESSION_TOKEN={SESSION_TOKEN}\n")
        staged.replace(staged.with_name("s3.credentials"))

    rotate("a-wrong-key")
    # The server lacks this namespace, so the worker keeps sending requests.
    site.create_table("denied", "sales", ["--to=other.denied", "--format=raw", *warehouse.destination("denied")[1:]])
    status = site.wait_for_table("denied", "a rejected signature", lambda table: "wrong signature" in json.dumps(table))
    expect(SESSION_TOKEN not in json.dumps(status) + warehouse.worker.log.read_text(), "the worker has revealed its session token")
    rotate(store.KEY)
    site.supervisor.require("a signature with a session token", lambda: catalog.has_accepted_session)


def check_s3_tables(site: Site) -> None:
    """Each table has its own bucket, and the path has an escaped ARN, which the signature escapes again."""
    store = SeaweedFs(site)
    store.warehouse = "s3://*--table-s3"
    catalog = _Catalog(store, "s3tables", "us-east-1", quote(TABLE_BUCKET, safe=""))
    warehouse = Warehouse(site, store, [f"--catalog={catalog.url}&warehouse={TABLE_BUCKET}"])
    for name in ("sales", "returns"):
        _check_table(warehouse, catalog, name)
