"""Calls cairn-schema through proto/schema/examples/oracle.rs, which defines the requests. SCHEMA_ORACLE names that program."""

import json
import os
import subprocess
from typing import Any

SEED = int(os.environ.get("TEST_SEED", "1"))


def ask(requests: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Returns one response for each request."""
    lines = "".join(json.dumps(request) + "\n" for request in requests).encode()
    output = subprocess.run([os.environ["SCHEMA_ORACLE"]], input=lines, stdout=subprocess.PIPE, check=True).stdout
    return [json.loads(line) for _, line in zip(requests, output.splitlines(), strict=True)]
