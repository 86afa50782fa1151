"""The `admin` command of the confluent-kafka adapter: calls each method of librdkafka's admin client."""

# The library does not declare its exports.
# mypy: disable-error-code="attr-defined"

from collections.abc import Iterator
from concurrent.futures import Future
from enum import Enum
from typing import Any

import confluent_kafka as kafka
from confluent_kafka import admin

TIMEOUT_SECONDS = 20
# Each item is a method's name and its arguments.
Calls = Iterator[tuple[str, list[object]]]


def topic_calls(topic: str) -> Calls:
    kind = admin.ResourceType.TOPIC
    yield "cluster_id", []
    yield "describe_cluster", []
    yield "create_topics", [[admin.NewTopic("made", 1)]]
    yield "create_partitions", [[admin.NewPartitions("made", 3)]]
    yield "alter_configs", [[admin.ConfigResource(kind, "made", set_config={"retention.ms": "-1"})]]
    entry = admin.ConfigEntry("retention.ms", "7654321", incremental_operation=admin.AlterConfigOpType.SET)
    yield "incremental_alter_configs", [[admin.ConfigResource(kind, "made", incremental_configs=[entry])]]
    yield "describe_configs", [[admin.ConfigResource(kind, "made")]]
    yield "describe_topics", [kafka.TopicCollection(["made"])]
    yield "list_topics", []
    yield "delete_topics", [["made"]]
    yield "delete_records", [[kafka.TopicPartition(topic, 0, 11)]]
    yield "list_offsets", [{kafka.TopicPartition(topic, 0): admin.OffsetSpec.for_timestamp(1)}]
    yield "elect_leaders", [kafka.ElectionType.PREFERRED, [kafka.TopicPartition(topic, 0)]]


def group_calls(group: str, topic: str) -> Calls:
    yield "alter_consumer_group_offsets", [[kafka.ConsumerGroupTopicPartitions(group, [kafka.TopicPartition(topic, 0, 55)])]]
    yield "list_consumer_group_offsets", [[kafka.ConsumerGroupTopicPartitions(group)]]
    yield "list_consumer_groups", []
    yield "list_groups", []
    yield "describe_consumer_groups", [[group]]
    yield "delete_consumer_groups", [[group]]


def security_calls() -> Calls:
    mechanism = admin.ScramMechanism.SCRAM_SHA_256
    user = admin.UserScramCredentialUpsertion("shop", admin.ScramCredentialInfo(mechanism, 4096), b"secret")
    yield "alter_user_scram_credentials", [[user]]
    yield "describe_user_scram_credentials", []
    resource = (admin.ResourceType.TOPIC, "orders", admin.ResourcePatternType.LITERAL)
    acl: tuple[Any, ...] = (*resource, "User:shop", "*", admin.AclOperation.READ, admin.AclPermissionType.ALLOW)
    yield "create_acls", [[admin.AclBinding(*acl)]]
    yield "describe_acls", [admin.AclBindingFilter(*acl)]
    yield "delete_acls", [[admin.AclBindingFilter(*acl)]]
    yield "alter_user_scram_credentials", [[admin.UserScramCredentialDeletion("shop", mechanism)]]


def flatten(value: object) -> str:
    """Waits for a result and returns its fields as text. Raises the first error at any depth."""
    if isinstance(value, Future):
        return flatten(value.result(TIMEOUT_SECONDS))
    if isinstance(value, (kafka.KafkaError, kafka.KafkaException)) or getattr(value, "error", None):
        raise kafka.KafkaException(getattr(value, "error", value))
    if isinstance(value, dict):
        return " ".join(f"{key}={flatten(item)}" for key, item in value.items())
    if isinstance(value, list):
        return " ".join(map(flatten, value))
    return flatten(vars(value)) if hasattr(value, "__dict__") and not isinstance(value, Enum) else str(value)


def call_all(client: admin.AdminClient, group: str, topic: str) -> Iterator[dict[str, str]]:
    """Yields the outcome of each call, and then the methods that were not called."""
    skipped = {method for method in dir(client) if not method.startswith("_")}
    for method, arguments in [*topic_calls(topic), *group_calls(group, topic), *security_calls()]:
        skipped.discard(method)
        try:
            yield {"method": method, "outcome": "returns", "text": flatten(getattr(client, method)(*arguments))}
        except (kafka.KafkaException, TimeoutError) as error:
            yield {"method": method, "outcome": "fails", "text": repr(error)}
    for method in sorted(skipped):
        yield {"method": method, "outcome": "skipped", "text": ""}
