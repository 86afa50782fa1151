"""Starts the development image in ways that the manual's recipes do not. IMAGE names it."""

import os

import pytest
from testcontainers.community.kafka import KafkaContainer
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

IMAGE = os.environ["IMAGE"]


def wait_for_line(container: DockerContainer, line: str) -> None:
    LogMessageWaitStrategy(line).with_startup_timeout(60).wait_until_ready(container)


def test_python_module_with_kraft() -> None:
    with KafkaContainer("localhost/cairn-as-confluent:7.0.0").with_kraft() as kafka:
        assert "CONTROLLER" in kafka.env["KAFKA_LISTENERS"]
        assert b"cairn-broker is ready" in kafka.get_logs()[0]


def test_secure_protocol_is_not_served_in_plain_text() -> None:
    kafka = KafkaContainer(IMAGE, security_protocol="SASL_PLAINTEXT").with_env("KAFKA_SASL_JAAS_CONFIG", "hunter2")
    with pytest.raises((RuntimeError, TimeoutError)):
        kafka.start()
    log = kafka.get_logs()[0]
    assert b"needs SASL_PLAINTEXT" in log
    assert b"hunter2" not in log


def test_steps_of_the_rust_module() -> None:
    """`kafka::apache` of testcontainers-modules 0.16 replaces the entry point, and writes its script as the image's user."""
    path = "/opt/kafka/testcontainers_start.sh"
    container = DockerContainer(IMAGE, entrypoint="bash").with_exposed_ports(9092)
    container.with_command(["-c", f"until [ -s {path} ]; do sleep 0.1; done; chmod 755 {path} && {path}"])
    container.with_envs(
        KAFKA_LISTENERS="PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094",
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        KAFKA_CONTROLLER_LISTENER_NAMES="CONTROLLER",
        KAFKA_CONTROLLER_QUORUM_VOTERS="1@localhost:9094",
    )
    with container:
        advertised = f"PLAINTEXT://localhost:{container.get_exposed_port(9092)},BROKER://localhost:9093"
        script = f"#!/usr/bin/env bash\nexport KAFKA_ADVERTISED_LISTENERS={advertised}\n/etc/kafka/docker/run\n"
        api = container.get_docker_client().client.api
        execution = api.exec_create(container.get_wrapped_container().id, ["sh", "-c", f'echo "$0" >{path}', script])
        api.exec_start(execution, detach=True)
        wait_for_line(container, "Kafka Server started")


def test_image_starts_without_variables() -> None:
    # The probe follows the advertised address, which is localhost:9092.
    with DockerContainer(IMAGE).with_bind_ports(9092, 9092) as container:
        wait_for_line(container, "Kafka Server started")
        assert b"consumer groups form at once" in container.get_logs()[0]
