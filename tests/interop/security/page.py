"""Renders and compares the last section of tests/interop/RESULTS.md."""

import difflib
from dataclasses import dataclass
from pathlib import Path

from clients import CheckError, Client
from logins import REJECTION_SECONDS
from sessions import OUTLIVED_SECONDS, SESSION_SECONDS, STREAM_SECONDS

PAGE = Path(__file__).resolve().parents[3] / "tests/interop/RESULTS.md"
# tests/external/interop.rs generates the text before this heading.
HEADING = "\n## TLS and authentication\n"
INTRODUCTION = """
A test generates this section and fails if its results differ. Every connection uses TLS, and the broker
enforces ACLs. A dash marks a feature that the client lacks; the number refers to the reason below.
"""
METHOD = f"""\
* *Each mechanism*: the client produces records and consumes the same bytes. With a wrong password, a token signed by another key or a
  certificate from another CA, its producer must fail within {REJECTION_SECONDS} s and write nothing. A wrong password must give an authentication error.
* The producers of librdkafka, kafka-python, @platformatic/kafka, franz-go and rskafka keep retrying a failed login by default. Their
  adapters stop them with an error callback, a shorter deadline or an initial metadata request.
* *Re-authentication*: with `auth-session-ms-max` at {SESSION_SECONDS} s, the client consumes for {STREAM_SECONDS} s from a Java producer. Both must report no
  error and keep a connection in use for at least {OUTLIVED_SECONDS} s. For a client that cannot re-authenticate, the test checks that the broker stops
  serving the connection.
"""


@dataclass(frozen=True)
class Passed:
    pass


@dataclass(frozen=True)
class Unsupported:
    reason: str


Outcome = Passed | Unsupported | CheckError
# The outcomes by table row and client id.
Results = dict[str, dict[str, Outcome]]


def render(clients: list[Client], results: Results) -> str:
    reasons: list[str] = []

    def cell(client: Client, outcome: Outcome) -> str:
        if not isinstance(outcome, Unsupported):
            return "yes" if isinstance(outcome, Passed) else "FAILED"
        reason = f"{client.name}: {outcome.reason}"
        if reason not in reasons:
            reasons.append(reason)
        return f"– {reasons.index(reason) + 1}"

    table = f"|  | {' | '.join(client.name for client in clients)} |\n|---|{'---|' * len(clients)}\n"
    for row, outcomes in results.items():
        table += f"| {row} | {' | '.join(cell(client, outcomes[client.id]) for client in clients)} |\n"
    footnotes = "".join(f"{number}. {reason}\n" for number, reason in enumerate(reasons, 1))
    return f"{HEADING}{INTRODUCTION}\n{table}\n{footnotes}\n{METHOD}"


def write(section: str) -> None:
    before, _, _ = PAGE.read_text(encoding="utf-8").partition(HEADING)
    PAGE.write_text(before + section, encoding="utf-8")


def compare(section: str) -> None:
    _, heading, rest = PAGE.read_text(encoding="utf-8").partition(HEADING)
    committed = heading + rest
    if committed != section:
        difference = difflib.unified_diff(committed.splitlines(True), section.splitlines(True), "page", "results")
        raise CheckError(
            f"tests/interop/RESULTS.md differs from the results; INTEROP_WRITE_PAGE=1 regenerates it\n{''.join(difference)}"
        )
