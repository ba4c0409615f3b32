#!/usr/bin/env python3
"""An analysis plugin that compares the versions' average order values in PostgreSQL.

It finds a release that responds without errors, but charges too little. Set DATABASE_URL in the
plugin's env, and give the check a limit such as min: 0.9.
"""

import contextlib
import math
import os
import time
from pathlib import Path
from typing import NamedTuple

import psycopg2
from dodona.analysis import Call, EvaluateReply, EvaluateRequest, Plugin, serve

QUERY = (Path(__file__).parent / "orders.sql").read_text()
SCHEMA = {"type": "object", "properties": {"min_orders": {"type": "integer", "minimum": 2}}}


class Orders(NamedTuple):
    number: int = 0
    average: float = 0
    variance: float = 0


def read_orders(request: EvaluateRequest, call: Call) -> dict[str, Orders]:
    """Returns the orders of the current step, by variant."""
    is_replay = request.HasField("replay_until")
    parameters = {
        "canary": request.canary_variant,
        "stable": request.stable_variant,
        "since": request.step_started_at.ToNanoseconds() / 1e9,
        "until": request.replay_until.ToNanoseconds() / 1e9 if is_replay else time.time(),
    }
    database = psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=math.ceil(call.timeout))
    with contextlib.closing(database), database.cursor() as cursor:
        cursor.execute("SET LOCAL statement_timeout = %s", [math.ceil(call.timeout * 1000)])
        cursor.execute(QUERY, parameters)
        return {variant: Orders(*figures) for variant, *figures in cursor}


def evaluate(request: EvaluateRequest, call: Call) -> EvaluateReply:
    """Returns the highest plausible ratio of the canary's average to stable's."""
    try:
        orders = read_orders(request, call)
    except psycopg2.OperationalError as error:
        return EvaluateReply(backend_error=True, detail=str(error).partition("\n")[0])
    except psycopg2.ProgrammingError as error:  # in a preflight, this stops the rollout's start
        return EvaluateReply(invalid_query=True, detail=str(error).partition("\n")[0])

    canary = orders.get(request.canary_variant, Orders())
    stable = orders.get(request.stable_variant, Orders())
    if min(canary.number, stable.number) < call.config.get("min_orders", 30) or stable.average <= 0:
        # No value: MISSING, which never promotes the canary.
        return EvaluateReply(detail=f"too few orders: {canary.number} and {stable.number}")

    # The host calls repeatedly, so the plain ratio would roll back a healthy version for a few
    # small orders. A small sample often lacks the large orders, and so understates its variance.
    variance = max(canary.variance, stable.variance)
    margin = 3 * math.sqrt(variance / canary.number + variance / stable.number)
    return EvaluateReply(
        value=(canary.average + margin) / stable.average,
        has_value=True,
        detail=f"average order {canary.average:.2f} (of {canary.number}), "
        f"and {stable.average:.2f} (of {stable.number}) on stable",
    )


if __name__ == "__main__":
    plugin = Plugin(
        name="order-value",
        version="0.1.0",
        summary="average order value of the canary, relative to stable",
        capabilities=["preflight", "replay"],
        max_concurrency=4,
        config_schema=SCHEMA,
    )
    serve(plugin, evaluate)
