"""Serves a function as an analysis plugin."""

from collections.abc import Callable
from typing import Optional

from dona.v1.control_pb2 import VERDICT_BREACH, VERDICT_MISSING, VERDICT_PASS
from plugin.v1.analysis_pb2 import EvaluateReply, EvaluateRequest

from .definition import Call, Config, Method, Plugin, run

__all__ = [
    "VERDICT_BREACH",
    "VERDICT_MISSING",
    "VERDICT_PASS",
    "Call",
    "Config",
    "EvaluateReply",
    "EvaluateRequest",
    "Plugin",
    "serve",
]

# More than the host keeps, so that it can mask a secret at its own cut.
MAX_EVIDENCE = 96 << 10


def serve(
    plugin: Plugin, evaluate: Callable[[EvaluateRequest, Call], Optional[EvaluateReply]]
) -> None:
    """Runs the plugin until the host stops it. None or an exception counts as MISSING."""

    def handle(request: EvaluateRequest, call: Call) -> EvaluateReply:
        reply = EvaluateReply()
        reply.CopyFrom(evaluate(request, call) or EvaluateReply())
        reply.evidence = reply.evidence[:MAX_EVIDENCE]
        return reply

    run(plugin, Method("KIND_ANALYSIS", "plugin.v1.Analysis", "Evaluate", EvaluateRequest, handle))
