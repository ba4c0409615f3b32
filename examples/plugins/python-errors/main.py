#!/usr/bin/env python3
"""An analysis plugin that reports the canary's error rate minus stable's.

To start your own, run: dona plugin new analysis NAME --lang python. To run this one, first
generate the plugin.v1 modules as examples/README.md shows.
"""

import math

from dodona.analysis import Call, Config, EvaluateReply, EvaluateRequest, Plugin, serve

SCHEMA = {
    "type": "object",
    "additionalProperties": False,
    "properties": {"min_requests": {"type": "integer", "minimum": 1}},
}


def validate(config: Config) -> dict[str, str]:
    value = config.get("min_requests", 1)
    if type(value) not in (int, float) or not value >= 1:
        return {"min_requests": "must be at least 1"}
    return {}


def evaluate(request: EvaluateRequest, call: Call) -> EvaluateReply:
    canary, stable = request.canary, request.stable
    if canary.requests < call.config.get("min_requests", 20):
        return EvaluateReply(detail="too few canary requests")  # no value: MISSING
    baseline = stable.errors / stable.requests if stable.requests else 0.0
    # Two standard deviations less, so that a few early errors do not roll back a healthy version.
    errors = max(0.0, canary.errors - 2 * math.sqrt(canary.errors))
    return EvaluateReply(value=errors / canary.requests - baseline, has_value=True)


if __name__ == "__main__":
    plugin = Plugin(
        name="python-errors",
        version="0.1.0",
        summary="error rate of the canary minus that of stable",
        capabilities=["replay"],
        max_concurrency=8,
        config_schema=SCHEMA,
        validate=validate,
    )
    serve(plugin, evaluate)
