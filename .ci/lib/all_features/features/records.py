"""Plain writes to a tiered topic, and reads at its end, which need no store."""

from ..checkers import check_consumer, check_log, describe
from ..cluster import Cluster
from ..kafka_clients import Follower, Topic, Writer, padded
from ..tasks import Task
from .feature import Feature

# A partition with this many padded records has more than its local retention and a segment.
TIERED_RECORDS = 100


class Records(Feature):
    name = "local records"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.topic = Topic(cluster, "shop.ledger")

    def producers(self) -> list[Task]:
        return [Writer(self.topic, padded, TIERED_RECORDS)]

    def consumers(self) -> list[Task]:
        return [Follower(self.topic, self.progress)]

    def is_drained(self) -> bool:
        return self.topic.acknowledged_keys() <= self.topic.received_keys()

    def check(self) -> list[str]:
        log = self.topic.read()
        return describe(check_log(self.topic.acknowledged, log) | check_consumer(self.topic.received, log), self.name)

    def summary(self) -> str:
        return f"{len(self.topic.acknowledged)} records"
