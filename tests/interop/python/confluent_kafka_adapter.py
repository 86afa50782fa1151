"""The adapter of confluent-kafka, which is librdkafka."""

import os
import sys
from argparse import Namespace

import confluent_kafka
from adapter import (
    HEARTBEAT_INTERVAL_MS,
    SESSION_TIMEOUT_MS,
    Record,
    end_of_input,
    records_to_produce,
    run,
    run_steps,
    say,
    say_record,
)
from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka_admin import call_all
from security_settings import TOKEN_FILE, librdkafka_properties, token_with_expiry

TIMEOUT_SECONDS = 30
# Errors that a commit may return during a rebalance. The next commit then covers the records.
REBALANCING = {
    KafkaError.ILLEGAL_GENERATION,
    KafkaError.REBALANCE_IN_PROGRESS,
    KafkaError.STALE_MEMBER_EPOCH,
    KafkaError.UNKNOWN_MEMBER_ID,
    KafkaError._NO_OFFSET,
    KafkaError._ASSIGNMENT_LOST,
}


def _exit_on_security_error(error: KafkaError) -> None:
    """Exits after a failed login or TLS handshake, which librdkafka would retry indefinitely."""
    if error.code() in (KafkaError._AUTHENTICATION, KafkaError._SSL) or "SSL alert" in error.str():
        print(error, file=sys.stderr, flush=True)
        os._exit(1)  # An exception from this callback does not interrupt `flush`.


def _connection(bootstrap: str) -> dict[str, object]:
    properties: dict[str, object] = {**librdkafka_properties()}
    if properties:
        properties["error_cb"] = _exit_on_security_error
    if TOKEN_FILE:
        properties["oauth_cb"] = lambda _: token_with_expiry()
    return {"bootstrap.servers": bootstrap, **properties}


def _record(message):
    if message.error() is not None:
        raise KafkaException(message.error())
    return Record(message.partition(), message.key(), message.value(), message.headers() or [], message.offset())


def _member(arguments: Namespace) -> Consumer:
    """Creates a group member. With KIP-848, the broker sets the session timeout and the heartbeat interval."""
    classic = {"session.timeout.ms": SESSION_TIMEOUT_MS, "heartbeat.interval.ms": HEARTBEAT_INTERVAL_MS}
    return Consumer(
        {
            **_connection(arguments.bootstrap),
            **(classic if arguments.protocol == "classic" else {}),
            "group.protocol": arguments.protocol,
            "group.id": arguments.group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )


class TransactionSteps:
    """The steps of the `transact` command."""

    def __init__(self, arguments: Namespace) -> None:
        self.topic = arguments.topic
        self.producer = Producer({**_connection(arguments.bootstrap), "transactional.id": arguments.transactional_id})
        self.consumer = _member(arguments)
        self.consumer.subscribe([arguments.input])

    def init(self) -> None:
        self.producer.init_transactions(TIMEOUT_SECONDS)

    def begin(self) -> None:
        self.producer.begin_transaction()

    def send(self, partition: str, value: str) -> None:
        self.producer.produce(self.topic, value.encode(), partition=int(partition))

    def offsets(self) -> None:
        message = self.consumer.poll()
        record = _record(message)
        offsets = [TopicPartition(message.topic(), record.partition, record.offset + 1)]
        self.producer.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata(), TIMEOUT_SECONDS)

    def commit(self) -> None:
        self.producer.commit_transaction(TIMEOUT_SECONDS)

    def abort(self) -> None:
        self.producer.abort_transaction(TIMEOUT_SECONDS)


class ConfluentKafka:
    def about(self, _):
        library = confluent_kafka.libversion()[0]
        version = f"{confluent_kafka.version()} (librdkafka {library})"
        acknowledgements = [name.lower() for name in AcknowledgeType.__members__]
        say({"client": "confluent-kafka", "version": version, "language": "Python", "cannot": {}, "acknowledgements": acknowledgements})

    def _admin(self, arguments):
        self.admin_client = AdminClient(_connection(arguments.bootstrap))  # Kept: its requests end with it.
        return self.admin_client

    def metadata(self, arguments):
        found = self._admin(arguments).list_topics(timeout=TIMEOUT_SECONDS)
        topics = {name: len(topic.partitions) for name, topic in found.topics.items()}
        say({"brokers": len(found.brokers), "topics": topics})

    def create(self, arguments):
        topic = NewTopic(arguments.topic, num_partitions=arguments.partitions)
        for future in self._admin(arguments).create_topics([topic]).values():
            future.result(TIMEOUT_SECONDS)

    def produce(self, arguments):
        failures = []

        def delivered(error, _):
            if error is not None:
                failures.append(error)

        producer = Producer(
            {
                **_connection(arguments.bootstrap),
                "compression.type": arguments.codec,
                "enable.idempotence": arguments.idempotent,
                "linger.ms": 50,
            }
        )
        for record in records_to_produce():
            producer.produce(
                arguments.topic,
                partition=record.partition,
                key=record.key,
                value=record.value,
                headers=record.headers,
                on_delivery=delivered,
            )
        if producer.flush(TIMEOUT_SECONDS) > 0 or failures:
            raise RuntimeError(f"not delivered: {failures}")

    def consume(self, arguments):
        properties = {"group.id": "unused", "enable.auto.commit": False, "isolation.level": arguments.isolation}
        consumer = Consumer({**_connection(arguments.bootstrap), **properties})
        consumer.assign([TopicPartition(arguments.topic, index, 0) for index in range(arguments.partitions)])
        left = arguments.count
        while left > 0:
            for message in consumer.consume(left, 1):
                say_record(_record(message))
                left -= 1
        consumer.close()

    def group(self, arguments):
        ended = end_of_input()
        consumer = _member(arguments)
        consumer.subscribe([arguments.pattern or arguments.topic])
        left = arguments.count
        while left != 0 and not ended.is_set():
            messages = consumer.consume(min(left or 100, 100), 0.2)
            for message in messages:
                say_record(_record(message))
            if messages:
                self._commit(consumer)
            if left is not None:
                left -= len(messages)
        consumer.close()

    @staticmethod
    def _commit(consumer):
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            if error.args[0].code() not in REBALANCING:
                raise

    def share(self, arguments: Namespace) -> None:
        ended = end_of_input()
        consumer = ShareConsumer({**_connection(arguments.bootstrap), "group.id": arguments.group, "share.acknowledgement.mode": "explicit"})
        consumer.subscribe([arguments.topic])
        while not ended.is_set():
            deliveries = []
            for message in consumer.poll(0.2):
                record, count = _record(message), message.delivery_count()
                action = record.value.decode().split()[count - 1]
                consumer.acknowledge(message, AcknowledgeType[action.upper()])
                deliveries.append({"partition": record.partition, "offset": record.offset, "count": count, "action": action})
            for error in filter(None, consumer.commit_sync(TIMEOUT_SECONDS).values()):
                raise error
            for delivery in deliveries:
                say(delivery)
        consumer.close()

    def transact(self, arguments: Namespace) -> None:
        run_steps(TransactionSteps(arguments))

    def groups(self, arguments):
        found = self._admin(arguments).list_consumer_groups().result(TIMEOUT_SECONDS)
        if found.errors:
            raise found.errors[0]
        say({"groups": [group.group_id for group in found.valid]})

    def delete_group(self, arguments):
        for future in self._admin(arguments).delete_consumer_groups([arguments.group]).values():
            future.result(TIMEOUT_SECONDS)

    def admin(self, arguments):
        for outcome in call_all(self._admin(arguments), arguments.group, arguments.topic):
            say(outcome)

    def delete_topic(self, arguments):
        for future in self._admin(arguments).delete_topics([arguments.topic]).values():
            future.result(TIMEOUT_SECONDS)


if __name__ == "__main__":
    run(ConfluentKafka())
