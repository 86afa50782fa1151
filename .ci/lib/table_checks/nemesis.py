"""The scenarios of `tables-nemesis`. Each injects its faults one at a time, and then checks the table's history.

Two workers of one pool share the table, and a worker of another pool races with their writer for every commit. PyIceberg changes the table too.
"""

import json
import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from all_features import network
from all_features.checkers import describe
from all_features.cluster import ADMIN, try_run
from all_features.features.transactions import Transactions
from all_features.kafka_clients import Topic, Writer
from all_features.network import Link
from all_features.tasks import Program
from harness import BROKERS, PARTITIONS, CheckFailed

from . import catalog, stores
from .checkers import check_confinement, check_history
from .comparison import check_readers, expected_rows, misfit
from .engine import Engine
from .history import Observer, Position
from .proxy import Mode, Proxy
from .readers import Row, load
from .site import DEFAULT_POOL, Site, expect
from .stores import Folder, SeaweedFs, Store

TOPIC = "shop.events"
TABLE = "events"
RIVAL = "rival"
HOSTS = {"first": 4, "second": 5, RIVAL: 6}
FAULT_SECONDS = 3
ENGINE_INTERVAL_SECONDS = 1.0
# The table must grow within this time after a fault has ended.
RESUME_SECONDS = 45

Fault = Callable[[], AbstractContextManager[None]]


def _value(number: int) -> bytes:
    """Adds a field every five seconds."""
    return json.dumps({"number": number, f"field{number // 10}": number}).encode()


def _columns(value: bytes) -> Row:
    """The transactions' values are not objects."""
    return dict(json.loads(value)) if value.startswith(b"{") else misfit(value)


@contextmanager
def _killed(*programs: Program) -> Iterator[None]:
    for program in programs:
        program.kill()
    yield
    for program in programs:
        program.start()


@contextmanager
def _frozen(program: Program) -> Iterator[None]:
    program.send(signal.SIGSTOP)
    yield
    program.send(signal.SIGCONT)


@contextmanager
def _cut_off(host: int) -> Iterator[None]:
    """Cuts a broker or a worker off from the other brokers."""
    links = [(host, broker) for broker in BROKERS if broker != host]
    for link in links:
        network.set_link(link, Link.SILENT)
    yield
    for link in links:
        network.set_link(link, Link.OPEN)


class Run:
    """The main thread observes the table and runs the other engine whenever it waits, so neither meets a fault of the store."""

    def __init__(self, site: Site, store: Store, worker_flags: Sequence[str] = (), catalog_url: str | None = None) -> None:
        self._site = site
        self._store = store
        self._catalog_url = catalog_url
        self._location = catalog.location_of(store, f"shop.{TABLE}")
        self._observer = Observer(store, self._location)
        self._engine = Engine(store, self._location, self._observer.offsets)
        self._engine_due: float | None = None
        self._may_use_store = True
        self._cluster = site.start_cluster(BROKERS)
        self._cluster.apply(Path(__file__).with_name("deployment.toml"))
        self._workers = {}
        for name, host in HOSTS.items():
            flags = [f"--pool={RIVAL if name == RIVAL else DEFAULT_POOL}", "--session-timeout=6s", *store.worker_flags(), *worker_flags]
            self._workers[name] = site.start_worker(name, flags, host)

    def run(self, faults: dict[str, Fault]) -> list[str]:
        """Returns the anomalies. ROUNDS repeats the faults."""
        topic = Topic(self._cluster, TOPIC)
        producers = self._site.supervisor.start([Writer(topic, _value), *Transactions(self._cluster, TOPIC).producers()])
        destination = [f"--to=shop.{TABLE}", f"--catalog={self._catalog_url}"] if self._catalog_url else [f"--to={self._location}"]
        for pool in (DEFAULT_POOL, RIVAL):
            self._site.create_table(TABLE, TOPIC, [f"--pool={pool}", "--format=json", *destination])
        self._require_growth()
        self._rewrite_once()
        self._engine_due = time.monotonic()
        self._define_forbidden_tables()

        for _ in range(int(os.environ.get("ROUNDS", "1"))):
            for name in self._site.random.sample(list(faults), len(faults)):
                with faults[name]():
                    self._wait(lambda: False, FAULT_SECONDS)
                self._site.report(f"{name}: the table grew {self._require_growth():.1f} s after the fault")
        self._require("every change of the other engine", self._engine.has_made_every_change)
        self._engine_due = None

        # Either pool's commits could hide that the other one is stuck.
        self._cluster.admin("table", "pause", TABLE)
        self._require_growth()
        self._cluster.admin("table", "pause", TABLE, f"--pool={RIVAL}")
        self._cluster.admin("table", "resume", TABLE)
        self._require_growth()
        self._site.supervisor.stop(producers)
        return self._check(topic)

    def _check(self, topic: Topic) -> list[str]:
        # The wait does not count rows, so that the checkers can name the missing ones.
        counters = self._site.wait_for_table(TABLE, "a lag of 0", lambda table: table["state"] == "running" and table["lag"] == 0)["counters"]
        self._site.supervisor.stop(self._workers.values())
        rows = expected_rows(topic, _columns)
        history = self._observer.finish()
        records = [Position(row["_topic_partition"], row["_offset"]) for row in rows]
        self._site.report(f"{len(rows)} records, {len(history.versions)} observed versions; the other engine: {dict(self._engine.commits)}")
        problems = describe(check_history(history, records, self._engine.positions()), TABLE)
        if counters["rows"] != len(rows):
            problems.append(f"the table reports {counters}, but the topic has {len(rows)} records")
        return problems + check_readers(self._store, load(self._store, self._location), rows + self._engine.rows)

    def _define_forbidden_tables(self) -> None:
        """Tries to lead the workers out of their warehouse. The scenario then checks what they have accessed."""
        outside = f"{self._store.warehouse}-{catalog.OUTSIDE}"
        tables = {"beside": ([f"--to={outside}/beside"], "no-worker"), "above": ([f"--to={self._store.warehouse}/../above"], "no-worker")}
        if self._catalog_url:
            tables["placed"] = ([f"--to={catalog.OUTSIDE}.placed", f"--catalog={self._catalog_url}"], "failing")
            tables["foreign"] = (["--to=shop.foreign", f"--catalog={self._catalog_url}/other"], "no-worker")
        for name, (flags, state) in tables.items():
            created = try_run(self._cluster.command(ADMIN, "table", "create", name, f"--from={TOPIC}", "--format=raw", *flags))
            if name != "above" or created.returncode == 0:
                expect(created.returncode == 0, f"cannot create the table {name}: {created.stderr}")
                self._site.wait_for_table(name, f"the state {state}", partial(_is_rejected, state))
                self._cluster.admin("table", "delete", name)

    def _rewrite_once(self) -> None:
        """Lets the other engine's first rewrite succeed on a slow machine too. The workers then commit with the metadata from before it."""

        def has_rewritten() -> bool:
            self._engine.step()
            return self._engine.commits["rewrite"] > 0

        with ExitStack() as frozen:
            for worker in self._workers.values():
                frozen.enter_context(_frozen(worker))
            self._require("the other engine's first rewrite", has_rewritten)

    def _step(self) -> None:
        if self._may_use_store:
            self._observer.poll()
            if self._engine_due is not None and time.monotonic() > self._engine_due:
                self._engine.step()
                self._engine_due = time.monotonic() + ENGINE_INTERVAL_SECONDS
                # The engine's retries can take longer than a whole wait, which must not end with the earlier observation.
                self._observer.poll()

    def _wait(self, condition: Callable[[], object], seconds: float) -> bool:
        def step_and_test() -> object:
            self._step()
            return condition()

        return self._site.supervisor.wait(step_and_test, seconds)

    def _require(self, what: str, condition: Callable[[], object]) -> None:
        if not self._wait(condition, RESUME_SECONDS):
            statuses = [try_run(self._cluster.command(ADMIN, "table", "describe", TABLE, f"--pool={pool}")).stdout for pool in (DEFAULT_POOL, RIVAL)]
            raise CheckFailed("\n".join([f"waited {RESUME_SECONDS} s for {what}", *statuses]))

    def _require_growth(self) -> float:
        """Returns how long it took until every partition had new rows."""
        started = time.monotonic()
        self._observer.poll()
        before = self._observer.offsets() or (0,) * PARTITIONS
        self._require("new rows", lambda: sum(new > old for new, old in zip(self._observer.offsets(), before, strict=False)) == PARTITIONS)
        return time.monotonic() - started

    def worker_faults(self) -> dict[str, Fault]:
        return {
            "killed writer": partial(self._depose_writer, lambda name: _killed(self._workers[name])),
            "frozen writer": partial(self._depose_writer, lambda name: _frozen(self._workers[name])),
            "cut-off writer": partial(self._depose_writer, lambda name: _cut_off(HOSTS[name])),
            "all workers killed": partial(_killed, *self._workers.values()),
        }

    @contextmanager
    def _depose_writer(self, inject: Callable[[str], AbstractContextManager[None]]) -> Iterator[None]:
        settled = self._site.wait_for_table(TABLE, "a writer and a standby", lambda table: sorted(_roles(table).values()) == ["running", "standby"])
        names = {role: name for name, role in _roles(settled).items()}
        with inject(names["running"]):
            self._site.wait_for_table(TABLE, "the standby to take over", lambda table: _roles(table)[names["standby"]] == "running")
            yield

    def broker_faults(self) -> dict[str, Fault]:
        """Every broker leads a partition, and gets one of the faults."""
        killed, frozen, cut_off = self._site.random.sample(BROKERS, 3)
        return {
            "killed broker": lambda: self._until_healthy(_killed(self._cluster.brokers[killed])),
            "frozen broker": lambda: self._until_healthy(_frozen(self._cluster.brokers[frozen])),
            "cut-off broker": lambda: self._until_healthy(_cut_off(cut_off)),
            "all brokers killed": lambda: self._until_healthy(_killed(*self._cluster.brokers.values())),
        }

    @contextmanager
    def _until_healthy(self, fault: AbstractContextManager[None]) -> Iterator[None]:
        """The fault lasts long enough for an election."""
        with fault:
            self._wait(lambda: False, FAULT_SECONDS)
            yield
        self._cluster.wait_until_healthy()

    @contextmanager
    def without_store(self, fault: AbstractContextManager[None], wait_until_ready: Callable[[], None] = lambda: None) -> Iterator[None]:
        self._may_use_store = False
        with fault:
            yield
        wait_until_ready()
        self._may_use_store = True

    def connection_faults(self, proxy: Proxy) -> dict[str, Fault]:
        return {str(mode): partial(self._in_mode, proxy, mode) for mode in (Mode.REFUSING, Mode.SILENT)}

    def commit_faults(self, proxy: Proxy) -> dict[str, Fault]:
        faults: dict[str, Fault] = {str(mode): partial(self._in_mode, proxy, mode) for mode in (Mode.LOSING, Mode.REPEATING, Mode.LATE)}
        return faults | {"simultaneous commits": partial(self._race, proxy), "workers killed in their commits": partial(self._kill_in_commit, proxy)}

    @contextmanager
    def _in_mode(self, proxy: Proxy, mode: Mode) -> Iterator[None]:
        proxy.set_mode(mode)
        self._require(f"two requests to meet the fault: {mode}", lambda: len(proxy.affected) >= 2)
        yield
        proxy.set_mode(Mode.OPEN)

    @contextmanager
    def _race(self, proxy: Proxy) -> Iterator[None]:
        """Releases the commits of both pools at once. The other engine waits, so that one of them can succeed."""
        rejected = len(proxy.rejected_commits)
        self._may_use_store = False
        with self._in_mode(proxy, Mode.HOLDING):
            pass
        self._require("the loser's conflict", lambda: len(proxy.rejected_commits) > rejected)
        self._may_use_store = True
        yield

    @contextmanager
    def _kill_in_commit(self, proxy: Proxy) -> Iterator[None]:
        """A commit succeeds after its worker has died."""
        self._may_use_store = False
        with self._in_mode(proxy, Mode.HOLDING):
            for worker in self._workers.values():
                worker.kill()
                worker.start()
        self._site.supervisor.sleep(0.5)
        self._may_use_store = True
        yield


def _roles(table: Any) -> dict[str, str]:
    """Returns the state of each worker's latest process. An id is the worker's name and a random suffix."""
    workers = sorted(table["workers"], key=lambda worker: worker["reported_ms"])
    return {worker["worker"].rpartition("-")[0]: worker["state"] for worker in workers}


def _is_rejected(state: str, table: Any) -> bool:
    """Before a worker has reported, `no-worker` would show nothing."""
    return bool(table["state"] == state and table["workers"])


def _finish(problems: list[str], allowed: Sequence[str], accessed: Sequence[str]) -> None:
    problems += describe(check_confinement(allowed, accessed), "the workers")
    expect(not problems, "\n".join(problems))


def check_folder(site: Site, target: str) -> None:
    network.create([*BROKERS, *HOSTS.values()])
    store = Folder(site.directories.scratch)
    run = Run(site, store)

    @contextmanager
    def moved() -> Iterator[None]:
        elsewhere = store.path.rename(site.directories.scratch / "moved-warehouse")
        yield
        elsewhere.rename(store.path)

    problems = run.run(run.broker_faults() if target == "brokers" else run.worker_faults() | {"missing folder": lambda: run.without_store(moved())})
    _finish(problems, [store.warehouse], [f"file://{path}" for path in store.path.parent.rglob("*")])


def check_server(site: Site, *, has_catalog: bool, has_commit_faults: bool) -> None:
    """The faults are those of the server that decides the commits."""
    network.create([*BROKERS, *HOSTS.values()])
    store = SeaweedFs(site)
    proxy = store_proxy = Proxy(stores.PORT)
    store.worker_endpoint = store_proxy.url
    outages: dict[str, Fault]
    if has_catalog:
        server = catalog.CatalogServer(site)
        proxy = Proxy(catalog.PORT)
        run = Run(site, store, server.worker_flags(proxy.url), proxy.url)
        outages = {"killed catalog": partial(_killed, server.program), "frozen catalog": partial(_frozen, server.program)}
        outages["frozen store"] = lambda: run.without_store(_frozen(store.server))
    else:
        run = Run(site, store)
        outages = {
            "killed store": lambda: run.without_store(_killed(store.server), store.wait_until_ready),
            "frozen store": lambda: run.without_store(_frozen(store.server)),
        }
    problems = run.run(run.commit_faults(proxy) if has_commit_faults else outages | run.connection_faults(proxy))
    accessed = [f"s3:/{path}" for path in store_proxy.paths] + [proxy.url + path for path in proxy.paths if has_catalog]
    expect(store_proxy.paths, "no request has passed the store's proxy")
    _finish(problems, [store.warehouse, f"{proxy.url}/v1"], accessed)
