"""The adapter of aiokafka."""

import asyncio
import threading
from argparse import Namespace

import aiokafka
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
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.abc import AbstractTokenProvider
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import CommitFailedError, for_code
from security_settings import python_client_options, token


class _TokenProvider(AbstractTokenProvider):
    async def token(self) -> str:
        return token()


def _security() -> dict[str, object]:
    return python_client_options(_TokenProvider())


def _record(message):
    return Record(message.partition, message.key, message.value, list(message.headers), message.offset)


def _in_loop(command):
    """The command as a plain function."""
    return lambda self, arguments: asyncio.run(command(self, arguments))


def _expect_no_error(code, message):
    if code != 0:
        raise for_code(code)(message)


class TransactionSteps:
    """The steps of the `transact` command."""

    def __init__(self, arguments: Namespace) -> None:
        self.arguments = arguments
        self.connection = {"bootstrap_servers": arguments.bootstrap, **_security()}
        self.consumer: AIOKafkaConsumer | None = None

    async def init(self) -> None:
        self.producer = AIOKafkaProducer(**self.connection, transactional_id=self.arguments.transactional_id)
        await self.producer.start()

    async def begin(self) -> None:
        await self.producer.begin_transaction()

    async def send(self, partition: str, value: str) -> None:
        await self.producer.send_and_wait(self.arguments.topic, value.encode(), partition=int(partition))

    async def offsets(self) -> None:
        group = self.arguments.group
        if self.consumer is None:
            self.consumer = AIOKafkaConsumer(
                self.arguments.input, **self.connection, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False
            )
            await self.consumer.start()
        message = await self.consumer.getone()
        await self.producer.send_offsets_to_transaction({TopicPartition(message.topic, message.partition): message.offset + 1}, group)

    async def commit(self) -> None:
        await self.producer.commit_transaction()

    async def abort(self) -> None:
        await self.producer.abort_transaction()


class AioKafka:
    def about(self, _):
        cannot = {"delete a group": "its admin client has no such call"}
        cannot |= dict.fromkeys(KIP_848_CAPABILITIES, "it implements only the classic group protocol")
        say({"client": "aiokafka", "version": aiokafka.__version__, "language": "Python", "cannot": cannot})

    async def _admin(self, arguments):
        admin = AIOKafkaAdminClient(bootstrap_servers=arguments.bootstrap, **_security())
        await admin.start()
        return admin

    @_in_loop
    async def metadata(self, arguments):
        admin = await self._admin(arguments)
        topics = {topic["topic"]: len(topic["partitions"]) for topic in await admin.describe_topics()}
        say({"brokers": len((await admin.describe_cluster())["brokers"]), "topics": topics})
        await admin.close()

    @_in_loop
    async def create(self, arguments):
        admin = await self._admin(arguments)
        topic = NewTopic(arguments.topic, num_partitions=arguments.partitions, replication_factor=1)
        response = await admin.create_topics([topic])
        for name, code, *_ in response.topic_errors:
            _expect_no_error(code, name)
        await admin.close()

    @_in_loop
    async def produce(self, arguments):
        producer = AIOKafkaProducer(
            bootstrap_servers=arguments.bootstrap,
            **_security(),
            compression_type=None if arguments.codec == "none" else arguments.codec,
            enable_idempotence=arguments.idempotent,
            linger_ms=50,
        )
        await producer.start()
        sent = [
            await producer.send(arguments.topic, record.value, record.key, record.partition, headers=record.headers)
            for record in records_to_produce()
        ]
        for future in sent:
            await future
        await producer.stop()

    @_in_loop
    async def consume(self, arguments):
        consumer = AIOKafkaConsumer(
            bootstrap_servers=arguments.bootstrap, enable_auto_commit=False, isolation_level=arguments.isolation, **_security()
        )
        await consumer.start()
        partitions = [TopicPartition(arguments.topic, index) for index in range(arguments.partitions)]
        consumer.assign(partitions)
        await consumer.seek_to_beginning(*partitions)
        left = arguments.count
        while left > 0:
            for messages in (await consumer.getmany(timeout_ms=1000, max_records=left)).values():
                for message in messages:
                    say_record(_record(message))
                    left -= 1
        await consumer.stop()

    @_in_loop
    async def group(self, arguments):
        ended = end_of_input()
        consumer = AIOKafkaConsumer(
            arguments.topic,
            bootstrap_servers=arguments.bootstrap,
            **_security(),
            group_id=arguments.group,
            session_timeout_ms=SESSION_TIMEOUT_MS,
            heartbeat_interval_ms=HEARTBEAT_INTERVAL_MS,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        )
        await consumer.start()
        left = arguments.count
        while left != 0 and not ended.is_set():
            polled = await consumer.getmany(timeout_ms=200, max_records=min(left or 100, 100))
            for messages in polled.values():
                for message in messages:
                    say_record(_record(message))
                    left = left if left is None else left - 1
            if polled:
                await self._commit(consumer)
        await consumer.stop()

    @staticmethod
    async def _commit(consumer):
        try:
            await consumer.commit()
        except CommitFailedError:
            pass  # The group is rebalancing. The partition's next owner rereads these records.

    def transact(self, arguments: Namespace) -> None:
        # The client's background tasks must keep running between the steps.
        loop = asyncio.new_event_loop()
        threading.Thread(target=loop.run_forever, daemon=True).start()
        run_steps(TransactionSteps(arguments), lambda step: asyncio.run_coroutine_threadsafe(step, loop).result())

    @_in_loop
    async def groups(self, arguments):
        admin = await self._admin(arguments)
        say({"groups": [group[0] for group in await admin.list_consumer_groups()]})
        await admin.close()

    @_in_loop
    async def delete_topic(self, arguments):
        admin = await self._admin(arguments)
        response = await admin.delete_topics([arguments.topic])
        for name, code, *_ in response.topic_error_codes:
            _expect_no_error(code, name)
        await admin.close()


if __name__ == "__main__":
    run(AioKafka())
