"""Registers new schemas, registers earlier ones again, and looks them up by id."""

import itertools
import json
import random
from http import HTTPStatus

from ..checkers import Anomalies, check_schemas, describe
from ..cluster import ADMIN, Cluster
from ..history import Registration
from ..http_client import HttpClient, Response
from ..tasks import Loop, Task
from .feature import Feature


class Schemas(Feature):
    """Progress is the registration of a new schema, which needs the metadata quorum and the registry's leader."""

    name = "schemas"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(partitions=1)
        self._cluster = cluster
        self._client = HttpClient(cluster, "shop")
        self._numbers = itertools.count()
        self._registrations: list[Registration] = []
        self._lookups: list[tuple[int, str | None]] = []

    def producers(self) -> list[Task]:
        return [Loop(self._register_new, 1)]

    def _register_new(self) -> None:
        if not self._register(f"Shape{next(self._numbers)}"):
            return
        self.progress.record()
        earlier = random.choice(self._registrations)
        if random.random() < 0.5:
            self._register(earlier.name)
        elif not (response := self._client.request("GET", f"/schemas/ids/{earlier.id}")).is_unavailable():
            self._lookups.append((earlier.id, _name(response)))

    def _register(self, name: str) -> bool:
        schema = json.dumps({"type": "record", "name": name, "fields": []})
        response = self._client.request("POST", f"/subjects/shop.{name}/versions", {"schema": schema})
        if succeeded := response.succeeded():
            self._registrations.append(Registration(name, response.body["id"]))
        return succeeded

    def is_served_by(self, client: HttpClient) -> bool:
        """Whether a registry has the newest schema."""
        return client.request("GET", f"/schemas/ids/{max(id for _, id in self._registrations)}").status == HTTPStatus.OK

    def check_registry(self, client: HttpClient) -> Anomalies:
        """Looks up every id in a registry."""
        lookups = [(id, _name(client.get(f"/schemas/ids/{id}"))) for _, id in set(self._registrations)]
        return check_schemas(self._registrations, self._lookups + lookups)

    def check(self) -> list[str]:
        return describe(self.check_registry(HttpClient(self._cluster, ADMIN)), self.name)

    def summary(self) -> str:
        return f"{len(set(self._registrations))} schemas"


def _name(lookup: Response) -> str | None:
    return json.loads(lookup.body["schema"])["name"] if lookup.status == HTTPStatus.OK else None
