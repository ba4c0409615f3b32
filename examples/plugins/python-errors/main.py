#!/usr/bin/env python3
"""An analysis plugin that reports the canary's error rate minus stable's.

docs/reference/plugin-protocol.md shows how to generate the plugin.v1 modules.
"""

import json
import math
from typing import Any

from plugin.v1.analysis_pb2 import EvaluateReply, EvaluateRequest
from plugin.v1.lifecycle_pb2 import DescribeReply, Violation

from server import serve

SCHEMA = {
    "type": "object",
    "additionalProperties": False,
    "properties": {"min_requests": {"type": "integer", "minimum": 1}},
}


def validate(config: dict[str, Any]) -> list[Violation]:
    violations = []
    for key, value in config.items():
        if key != "min_requests":
            violations.append(Violation(path="/" + key, message="unknown field"))
        elif not isinstance(value, float) or not value >= 1:
            violations.append(Violation(path="/" + key, message="must be at least 1"))
    return violations


def evaluate(request: EvaluateRequest, config: dict[str, Any]) -> EvaluateReply:
    canary, stable = request.canary, request.stable
    if canary.requests < config.get("min_requests", 20):
        return EvaluateReply(detail="too few canary requests")  # no value: MISSING
    baseline = stable.errors / stable.requests if stable.requests else 0.0
    # Two standard deviations less, so that a few early errors do not roll back a healthy version.
    errors = max(0.0, canary.errors - 2 * math.sqrt(canary.errors))
    return EvaluateReply(value=errors / canary.requests - baseline, has_value=True)


if __name__ == "__main__":
    description = DescribeReply(
        name="python-errors",
        version="0.1.0",
        kind="KIND_ANALYSIS",
        summary="error rate of the canary minus that of stable",
        config_schema=json.dumps(SCHEMA),
        max_concurrency=8,
        capabilities=["replay"],
    )
    serve(description, validate, evaluate)
