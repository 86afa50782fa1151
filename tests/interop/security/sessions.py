"""Checks re-authentication (KIP-368): all clients consume a slow stream for longer than two sessions last.

A client that reconnects after each session also receives all records. To tell the two apart, each client reaches the broker
through its own listener and proxy, and the proxy measures how long a connection stays in use.
"""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from clients import (
    REAUTHENTICATION,
    TIMEOUT_SECONDS,
    AdapterProcess,
    CheckError,
    Client,
    Login,
    Record,
)
from proxy import Proxy
from records import expect_records, make_records
from secure_broker import HOST, Broker, free_address, topic_prefix

SESSION_SECONDS = 5
# A connection that stays in use for this long has re-authenticated.
OUTLIVED_SECONDS = 2 * SESSION_SECONDS
STREAM_SECONDS = OUTLIVED_SECONDS + 3
RECORDS_PER_SECOND = 10
PRODUCER = "producer"


class SessionCheck:
    """A running broker with short sessions, and a proxy for each consumer and for the producer."""

    def __init__(self, broker: Broker, proxies: dict[str, Proxy]) -> None:
        self._broker = broker
        self._proxies = proxies

    def run(self, writer: Client, clients: list[Client], mechanism: str) -> dict[str, CheckError | None]:
        """Streams records from `writer` to `clients`, and returns each client's error by id.

        Raises `CheckError` if the writer fails.
        """
        topic = f"{topic_prefix(mechanism)}sessions"
        self._broker.create_topic(topic)
        records = make_records(topic, [100] * (STREAM_SECONDS * RECORDS_PER_SECOND))
        # Store one record first, so that every consumer can read it during its first session.
        with writer.producer(self._broker.login(mechanism), topic) as producer:
            producer.send(records[:1])
            producer.close_input()
            producer.finish()
        with ExitStack() as stack:
            producer = stack.enter_context(writer.producer(self._login(PRODUCER, mechanism), topic))
            producer.send(records[1:2])
            consumers = {
                client: stack.enter_context(client.consumer(self._login(client.id, mechanism), topic, len(records)))
                for client in clients
            }
            lasting = [consumers[client] for client in clients if REAUTHENTICATION not in client.unsupported]
            _wait_for_stream(self._proxies[PRODUCER], lasting)
            for record in records[2:-1]:
                producer.send([record])
                time.sleep(1 / RECORDS_PER_SECOND)
            # Read the consumers' logs before the last record makes them exit. librdkafka logs an error if its own shutdown
            # interrupts a re-authentication.
            logs = {client: consumer.errors() for client, consumer in consumers.items()}
            producer.send(records[-1:])
            producer.close_input()
            producer.finish()
            self._expect_reauthentication(PRODUCER, producer.errors())
            return {client.id: self._consumer_error(client, consumers[client], logs[client], records) for client in clients}

    def _login(self, name: str, mechanism: str) -> Login:
        return self._broker.login(mechanism, bootstrap=self._proxies[name].address)

    def _consumer_error(self, client: Client, consumer: AdapterProcess, log: str, records: list[Record]) -> CheckError | None:
        try:
            if REAUTHENTICATION in client.unsupported:
                self._expect_expiry(client.id, consumer)
            else:
                expect_records(consumer.finish(), records)
                self._expect_reauthentication(client.id, log)
        except CheckError as error:
            return error
        return None

    def _expect_reauthentication(self, name: str, log: str) -> None:
        longest_use = self._proxies[name].take_longest_use()
        if log:
            raise CheckError(f"{name} reported errors: {log}")
        if longest_use < OUTLIVED_SECONDS:
            raise CheckError(f"{name} reconnected: its longest connection lasted {longest_use:.1f} s")

    def _expect_expiry(self, name: str, consumer: AdapterProcess) -> None:
        """Checks that the broker stops serving a client that does not re-authenticate."""
        longest_use = self._proxies[name].take_longest_use()
        if not consumer.output():
            raise CheckError(f"the consumer received no record: {consumer.errors()}")
        if longest_use >= OUTLIVED_SECONDS:
            raise CheckError(
                f"a connection lasted {longest_use:.1f} s: the broker serves expired sessions, or the client re-authenticates"
            )


@contextmanager
def short_sessions(broker: Broker, clients: list[Client]) -> Iterator[SessionCheck]:
    """Starts the proxies, and the broker with one listener for each proxy."""
    names = [PRODUCER, *(client.id for client in clients)]
    flags = [f"--auth-session-ms-max={SESSION_SECONDS * 1000}"]
    with ExitStack() as stack:
        proxies = {name: stack.enter_context(Proxy(HOST).serving()) for name in names}
        for name, proxy in proxies.items():
            proxy.target = free_address()
            flags.append(f"--listeners=kafka://{proxy.target}?name={name}&advertise={proxy.address}&tls=on&auth=scram,oauth")
        with broker.running(*flags):
            yield SessionCheck(broker, proxies)


def _wait_for_stream(producer_proxy: Proxy, consumers: list[AdapterProcess]) -> None:
    """Waits until the producer has connected, and every consumer has printed the second record or exited.

    After a timeout, later checks report the cause.
    """
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        waiting = [consumer for consumer in consumers if len(consumer.output()) < 2 and consumer.process.poll() is None]
        if producer_proxy.has_responses() and not waiting:
            return
        time.sleep(0.1)
