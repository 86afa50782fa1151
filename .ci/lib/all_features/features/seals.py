"""A sealer of the tiered topic, and an auditor that verifies its evidence during the faults."""

import random
import subprocess
from contextlib import suppress

from harness import PARTITIONS

from ..checkers import check_seals, describe
from ..cluster import Cluster, try_run
from ..history import Audit
from ..kafka_clients import Topic
from ..schedule import Kind
from ..tasks import Loop, Program, Task
from .feature import Feature

AUDIT_SECONDS_MAX = 20


class Seals(Feature):
    """Progress is a checkpoint with more leaves."""

    name = "seals"
    dependencies = (Kind.SEALER,)

    def __init__(self, cluster: Cluster, topic: Topic) -> None:
        super().__init__()
        self._cluster = cluster
        self._topic = topic
        scratch = cluster.directories.scratch
        self._evidence = scratch / "evidence"
        self._saved = scratch / "saved-checkpoints"
        key_file = str(scratch / "seal.key")
        self._public_key = cluster.admin("seal", "keygen", "example.com", "--key", key_file).strip()
        command = cluster.command("sealer", "seal", "run", topic.name, "--key", key_file, "--dir", str(self._evidence))
        self.sealer = Program(command, cluster.directories.logs / "sealer.log")
        self._leaves = [0] * PARTITIONS
        self._audits: list[Audit] = []

    def consumers(self) -> list[Task]:
        return [self.sealer, Loop(self._read_checkpoints, 0.2), Loop(self._audit, 8)]

    def _read_checkpoints(self) -> None:
        for partition in range(PARTITIONS):
            checkpoints = self._evidence.glob(f"{self._topic.name}/{partition}/*/checkpoint")
            # The second line of a checkpoint is its tree's size.
            leaves = sum(int(checkpoint.read_text().splitlines()[1]) for checkpoint in checkpoints)
            if leaves > self._leaves[partition]:
                self._leaves[partition] = leaves
                self.progress.record(partition)

    def _audit(self) -> None:
        # A partition without a tree fails the verification.
        if all(self._leaves):
            with suppress(subprocess.TimeoutExpired):
                done = try_run(self._verify(broker=random.choice(self._cluster.addresses)), AUDIT_SECONDS_MAX)
                self._audits.append(Audit(done.returncode, done.stdout or done.stderr))

    def _verify(self, *flags: str, broker: str | None = None) -> list[str]:
        words = ["--output", "json", "seal", "verify", self._topic.name, "--dir", str(self._evidence), "--public-key", self._public_key]
        return self._cluster.command("shop", *words, "--forbid-removal", *flags, broker=broker)

    def is_drained(self) -> bool:
        return sum(self._leaves) >= len(self._topic.acknowledged)

    def check(self) -> list[str]:
        # After the restore, `--save` also requires the evidence to extend the checkpoints from before it.
        done = try_run(self._verify("--save", str(self._saved)))
        final = Audit(done.returncode, done.stdout or done.stderr)
        return describe(check_seals(self._audits, final, len(self._topic.acknowledged)), self.name)

    def summary(self) -> str:
        return f"{sum(self._leaves)} leaves, {sum(audit.exit_code == 0 for audit in self._audits)} passed audits under load"
