"""A blocking Kafka connection that takes requests and returns responses as dictionaries. kafka-python encodes them."""

import functools
import os
import socket
import sys
import tempfile
import types
import zipfile
from pathlib import Path
from typing import Any

from kafka.net.sasl.scram import ScramClient
from kafka.protocol import admin, consumer, metadata, producer, sasl
from kafka.protocol.api_message import ApiMessage

Message = dict[str, Any]

# kafka-python has no schemas for these APIs.
JAR_APIS = (
    "ConsumerGroupHeartbeat",
    "ConsumerGroupDescribe",
    "ShareGroupHeartbeat",
    "ShareGroupDescribe",
    "ShareFetch",
    "ShareAcknowledge",
    "DescribeShareGroupOffsets",
    "AlterShareGroupOffsets",
    "DeleteShareGroupOffsets",
)


@functools.cache
def jar_classes() -> dict[str, type]:
    """Builds the message classes from the schemas in the client jar in KAFKA_JARS."""
    (jar,) = Path(os.environ["KAFKA_JARS"]).glob("kafka-clients-*.jar")
    names = [api + kind for api in JAR_APIS for kind in ("Request", "Response")]
    with zipfile.ZipFile(jar) as archive, tempfile.TemporaryDirectory() as directory:
        # kafka-python reads schemas only from a package.
        package = Path(directory, "kafka_schemas")
        package.mkdir()
        (package / "__init__.py").touch()
        for name in names:
            (package / f"{name}.json").write_bytes(archive.read(f"common/message/{name}.json"))
        sys.path.append(directory)
        return {name: types.new_class(name, (ApiMessage,), {"load_json": package.name}) for name in names}


def request_class(api: str) -> Any:
    name = f"{api}Request"
    if api in JAR_APIS:
        return jar_classes()[name]
    return next(getattr(module, name) for module in (admin, consumer, metadata, producer, sasl) if hasattr(module, name))


def build(container: Any, values: Message) -> Any:
    """Converts nested dictionaries to kafka-python's classes. The encoder skips the fields that a version lacks."""
    fields = dict(values)
    for name, value in values.items():
        field = container.fields[name]
        if value is not None and field.is_struct_array():
            fields[name] = [build(field.data_class, item) for item in value]
    return container(**fields)


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=90)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, api: str, version: int, body: Message) -> Any:
        request = build(request_class(api), body)
        request.API_VERSION = version
        request.with_header(client_id="oracle")
        self.socket.sendall(request.encode(header=True, framed=True))
        return request

    def call(self, api: str, version: int, body: Message) -> Message:
        """Returns the response. Raises ConnectionError if the broker closes the connection instead."""
        request = self.send(api, version, body)
        size = int.from_bytes(self.reader.read(4), "big")
        if size == 0:
            raise ConnectionError(f"the broker closed the connection after {api} v{version}")
        response = request.header.get_response_class().decode(self.reader.read(size), header=True)
        fields: Message = response.to_dict(json=False)
        return fields

    def authenticate(self, user: str, password: str, mechanism: str = "SCRAM-SHA-256") -> int:
        """Runs a SCRAM exchange and returns its error code."""
        scram = ScramClient(user, password, mechanism)
        response = self.call("SaslHandshake", 1, {"mechanism": mechanism})
        for message, verify in (
            (scram.first_message, scram.process_server_first_message),
            (scram.final_message, scram.process_server_final_message),
        ):
            if response["error_code"] == 0:
                response = self.call("SaslAuthenticate", 2, {"auth_bytes": message()})
            if response["error_code"] == 0:
                verify(bytes(response["auth_bytes"]))
        return int(response["error_code"])
