"""The adapter of kafka-python."""

import logging
from argparse import Namespace

import kafka
from adapter import (
    HEARTBEAT_INTERVAL_MS,
    KIP_848_CAPABILITIES,
    SESSION_TIMEOUT_MS,
    Record,
    end_of_input,
    records_to_produce,
    run,
    run_steps,
    say,
    say_record,
)
from kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import KafkaAdminClient, NewTopic
from kafka.errors import CommitFailedError, RebalanceInProgressError
from kafka.net.sasl.oauth import AbstractTokenProvider
from security_settings import python_client_options, token

TIMEOUT_SECONDS = 30


class _TokenProvider(AbstractTokenProvider):
    def token(self) -> str:
        return token()


def _security() -> dict[str, object]:
    options = python_client_options(_TokenProvider())
    if options:
        # The client retries a failed login until this timeout, and reports the cause only in its log.
        options["bootstrap_timeout_ms"] = 8000
        logging.basicConfig(level=logging.WARNING)
    return options


def _record(message):
    return Record(message.partition, message.key, message.value, list(message.headers), message.offset)


class TransactionSteps:
    """The steps of the `transact` command."""

    def __init__(self, arguments: Namespace) -> None:
        self.arguments = arguments
        self.connection = {"bootstrap_servers": arguments.bootstrap, **_security()}
        self.consumer: KafkaConsumer | None = None

    def init(self) -> None:
        self.producer = KafkaProducer(**self.connection, transactional_id=self.arguments.transactional_id)
        self.producer.init_transactions()

    def begin(self) -> None:
        self.producer.begin_transaction()

    def send(self, partition: str, value: str) -> None:
        self.producer.send(self.arguments.topic, value.encode(), partition=int(partition)).get(TIMEOUT_SECONDS)

    def offsets(self) -> None:
        if self.consumer is None:
            self.consumer = KafkaConsumer(
                self.arguments.input,
                **self.connection,
                group_id=self.arguments.group,
                auto_offset_reset="earliest",
                enable_auto_commit=False,
            )
        message = next(self.consumer)
        offsets = {TopicPartition(message.topic, message.partition): OffsetAndMetadata(message.offset + 1, "", -1)}
        self.producer.send_offsets_to_transaction(offsets, self.consumer.group_metadata())

    def commit(self) -> None:
        self.producer.commit_transaction()

    def abort(self) -> None:
        self.producer.abort_transaction()


class KafkaPython:
    def about(self, _):
        cannot = {"write null header values": "its producer takes only bytes there"}
        cannot |= dict.fromkeys(KIP_848_CAPABILITIES, "it implements only the classic group protocol")
        say({"client": "kafka-python", "version": kafka.__version__, "language": "Python", "cannot": cannot})

    def _admin(self, arguments):
        return KafkaAdminClient(bootstrap_servers=arguments.bootstrap, **_security())

    def metadata(self, arguments):
        admin = self._admin(arguments)
        topics = {topic["name"]: len(topic["partitions"]) for topic in admin.describe_topics()}
        say({"brokers": len(admin.describe_cluster()["brokers"]), "topics": topics})
        admin.close()

    def create(self, arguments):
        admin = self._admin(arguments)
        admin.create_topics([NewTopic(arguments.topic, num_partitions=arguments.partitions, replication_factor=-1)])
        admin.close()

    def produce(self, arguments):
        producer = KafkaProducer(
            bootstrap_servers=arguments.bootstrap,
            **_security(),
            compression_type=None if arguments.codec == "none" else arguments.codec,
            enable_idempotence=arguments.idempotent,
            linger_ms=50,
        )
        sent = [
            producer.send(arguments.topic, record.value, record.key, record.headers, record.partition)
            for record in records_to_produce()
        ]
        for future in sent:
            future.get(TIMEOUT_SECONDS)
        producer.close()

    def consume(self, arguments):
        consumer = KafkaConsumer(
            bootstrap_servers=arguments.bootstrap,
            **_security(),
            group_id=None,
            enable_auto_commit=False,
            isolation_level=arguments.isolation,
        )
        partitions = [TopicPartition(arguments.topic, index) for index in range(arguments.partitions)]
        consumer.assign(partitions)
        consumer.seek_to_beginning(*partitions)
        left = arguments.count
        while left > 0:
            for messages in consumer.poll(1000, left).values():
                for message in messages:
                    say_record(_record(message))
                    left -= 1
        consumer.close()

    def group(self, arguments):
        ended = end_of_input()
        consumer = KafkaConsumer(
            arguments.topic,
            bootstrap_servers=arguments.bootstrap,
            **_security(),
            group_id=arguments.group,
            session_timeout_ms=SESSION_TIMEOUT_MS,
            heartbeat_interval_ms=HEARTBEAT_INTERVAL_MS,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        )
        left = arguments.count
        while left != 0 and not ended.is_set():
            polled = consumer.poll(200, min(left or 100, 100))
            for messages in polled.values():
                for message in messages:
                    say_record(_record(message))
                    left = left if left is None else left - 1
            if polled:
                self._commit(consumer)
        consumer.close(autocommit=False)

    @staticmethod
    def _commit(consumer):
        try:
            consumer.commit()
        except (CommitFailedError, RebalanceInProgressError):
            pass  # The group is rebalancing. The partition's next owner rereads these records.

    def transact(self, arguments: Namespace) -> None:
        run_steps(TransactionSteps(arguments))

    def groups(self, arguments):
        admin = self._admin(arguments)
        say({"groups": [group["group_id"] for group in admin.list_groups()]})
        admin.close()

    def delete_group(self, arguments):
        admin = self._admin(arguments)
        for group, outcome in admin.delete_groups([arguments.group]).items():
            if outcome not in ("OK", None):
                raise RuntimeError(f"{group}: {outcome}")
        admin.close()

    def delete_topic(self, arguments):
        admin = self._admin(arguments)
        admin.delete_topics([arguments.topic])
        admin.close()


if __name__ == "__main__":
    run(KafkaPython())
