"""Adapter for the serializers of confluent-kafka. cross_check.py describes the jobs."""

import base64
import json
import sys
from collections.abc import Callable
from typing import Any

from confluent_kafka.schema_registry import (
    Schema,
    SchemaRegistryClient,
    SchemaRegistryError,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

Job = dict[str, Any]


def message_class(job: Job) -> Any:
    files = descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(job["descriptors"])).file
    pool = message_factory.GetMessages(files)["shop.Money"].DESCRIPTOR.file.pool
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(job["message"]))


def write(client: Any, job: Job, context: Any) -> list[str]:
    records = job["records"]
    serialize: Any
    if job["format"] == "PROTOBUF":
        message = message_class(job)
        serialize = ProtobufSerializer(message, client)
        records = [json_format.ParseDict(record, message()) for record in records]
    else:
        reference = job["reference"]
        client.register_schema(reference["subject"], Schema.from_dict({"schemaType": job["format"], "schema": reference["schema"]}))
        schema = Schema.from_dict({"schemaType": job["format"], "schema": job["schema"], "references": [reference | {"version": 1}]})
        serialize = AvroSerializer(client, schema) if job["format"] == "AVRO" else JSONSerializer(schema, client)
    return [base64.b64encode(serialize(record, context)).decode() for record in records]


def read(client: Any, job: Job, context: Any) -> list[Any]:
    payloads = [base64.b64decode(payload) for payload in job["payloads"]]
    deserialize: Any
    if job["format"] == "PROTOBUF":
        deserialize = ProtobufDeserializer(message_class(job), schema_registry_client=client)
        return [json_format.MessageToDict(deserialize(payload, context)) for payload in payloads]
    deserialize = AvroDeserializer(client) if job["format"] == "AVRO" else JSONDeserializer(None, schema_registry_client=client)
    return [deserialize(payload, context) for payload in payloads]


def error_code(call: Callable[..., Any], *arguments: Any) -> int | None:
    try:
        call(*arguments)
    except SchemaRegistryError as error:
        return int(error.error_code)
    return None


def administer(client: Any, job: Job, _context: Any) -> list[Any]:
    subject, first, second = job["topic"], Schema.from_dict({"schema": '"int"'}), Schema.from_dict({"schema": '"long"'})
    schema_id = client.register_schema(subject, first)
    assert sorted(client.get_schema_types()) == ["AVRO", "JSON", "PROTOBUF"]
    assert client.get_subjects(subject_prefix=subject) == client.get_subjects_by_schema_id(schema_id) == [subject]
    assert [entry.version for entry in client.get_schema_versions(schema_id)] == [1]
    assert client.get_referenced_by(subject, 1) == []
    assert client.test_compatibility(subject, second)
    assert error_code(client.get_compatibility, subject) == 40408
    client.set_compatibility(subject, "FULL")
    assert client.get_compatibility(subject) == "FULL"
    assert not client.test_compatibility_all_versions(subject, second, verbose=True)
    client.delete_config(subject)
    assert client.update_mode(subject, "READONLY") == client.get_mode(subject) == "READONLY"
    assert error_code(client.register_schema, subject, second) == 42205
    client.delete_mode(subject)
    assert client.register_schema(subject, second, normalize_schemas=True) == client.get_latest_version(subject).schema_id
    assert client.delete_version(subject, 1) == 1
    assert (client.get_versions(subject), client.get_versions(subject, deleted=True)) == ([2], [1, 2])
    assert client.delete_subject(subject) == [2]
    assert client.delete_subject(subject, permanent=True) == [1, 2]
    assert error_code(client.get_versions, subject) == 40401
    return []


def main() -> None:
    for job in map(json.loads, sys.stdin):
        action = {"write": write, "read": read, "administer": administer}[job["action"]]
        try:
            result = action(SchemaRegistryClient({"url": job["url"]}), job, SerializationContext(job["topic"], MessageField.VALUE))
            print(json.dumps({"ok": result}))
        except SchemaRegistryError as error:
            print(json.dumps({"error": str(error)}))


if __name__ == "__main__":
    main()
