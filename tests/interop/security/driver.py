"""Runs every client against a secured broker, and compares the results with tests/interop/RESULTS.md.

INTEROP_CLIENTS=kcat,sarama tests only those clients and skips the comparison. INTEROP_WRITE_PAGE=1 regenerates the page's
section instead of comparing it.
"""

import argparse
import os
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import page
from clients import (
    MECHANISMS,
    OAUTHBEARER,
    REAUTHENTICATION,
    SCRAM_512,
    CheckError,
    Client,
    adapter_commands,
)
from logins import check_login
from page import Outcome, Passed, Results, Unsupported
from secure_broker import Broker
from sessions import short_sessions

CONCURRENCY = 5
ERROR_CHARACTERS_MAX = 2000
BROKER_LOG_LINES = 30
STARTED = time.monotonic()


def report(client: Client, row: str, outcome: Outcome) -> Outcome:
    """Prints an outcome and returns it."""
    if isinstance(outcome, CheckError):
        status = f"FAILED: {str(outcome)[:ERROR_CHARACTERS_MAX]}"
    else:
        status = "ok" if isinstance(outcome, Passed) else "unsupported"
    print(f"[{time.monotonic() - STARTED:3.0f} s] {client.id}, {row}: {status}\n", end="", flush=True)
    return outcome


def check_logins(broker: Broker, clients: list[Client]) -> Results:
    def check(client: Client, mechanism: str) -> Outcome:
        if reason := client.unsupported.get(mechanism):
            return report(client, mechanism, Unsupported(reason))
        try:
            check_login(broker, client, mechanism)
        except CheckError as error:
            return report(client, mechanism, error)
        return report(client, mechanism, Passed())

    with broker.running():
        broker.grant_access()
        pool = ThreadPoolExecutor(CONCURRENCY)
        try:
            futures = {row: {client.id: pool.submit(check, client, row) for client in clients} for row in MECHANISMS}
            return {row: {name: future.result() for name, future in cells.items()} for row, cells in futures.items()}
        finally:
            pool.shutdown(cancel_futures=True)


def check_sessions(broker: Broker, writer: Client, clients: list[Client]) -> Results:
    results: Results = {}
    with short_sessions(broker, clients) as check:
        for mechanism in (SCRAM_512, OAUTHBEARER):
            row = f"{REAUTHENTICATION} with {mechanism}"
            errors = check.run(writer, [client for client in clients if mechanism not in client.unsupported], mechanism)
            results[row] = {}
            for client in clients:
                reason = client.unsupported.get(mechanism) or client.unsupported.get(REAUTHENTICATION)
                outcome = errors.get(client.id) or (Unsupported(reason) if reason else Passed())
                results[row][client.id] = report(client, row, outcome)
    return results


def run(programs: Path, adapters: Path, scratch: Path) -> None:
    all_ids = list(adapter_commands(adapters))
    selection = os.environ.get("INTEROP_CLIENTS")
    ids = selection.split(",") if selection else all_ids
    if unknown := set(ids) - set(all_ids):
        raise CheckError(f"unknown clients {', '.join(sorted(unknown))}: choose from {', '.join(all_ids)}")
    clients = [Client(client_id, adapters) for client_id in ids]
    broker = Broker(programs, scratch)
    try:
        results = check_logins(broker, clients) | check_sessions(broker, Client("java", adapters), clients)
        failed = [f"{name} ({row})" for row in results for name, cell in results[row].items() if isinstance(cell, CheckError)]
        if failed:
            raise CheckError(f"failed: {', '.join(failed)}")
    except CheckError:
        print("The broker's log ends with:", *broker.log_file.read_text().splitlines()[-BROKER_LOG_LINES:], sep="\n", flush=True)
        raise
    if selection:
        return
    section = page.render(clients, results)
    if "INTEROP_WRITE_PAGE" in os.environ:
        page.write(section)
    else:
        page.compare(section)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cairn", type=Path, required=True, help="the directory with cairn-broker and cairn")
    parser.add_argument("--adapters", type=Path, required=True, help="the directory that tests/interop/install fills")
    arguments = parser.parse_args()
    # Unwind on SIGTERM as on SIGINT, so that the broker and the adapters are stopped.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as scratch:
        try:
            run(arguments.cairn.resolve(), arguments.adapters.resolve(), Path(scratch))
        except CheckError as error:
            sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
