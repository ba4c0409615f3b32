"""Serves a function as a probe plugin."""

import time
from collections.abc import Callable
from typing import Optional

from controlplane.v1 import controlplane_pb2 as pb
from plugin.v1.probe_pb2 import CheckReply, CheckRequest

from . import faults
from .definition import Call, Config, Method, Plugin, run

__all__ = [
    "Call",
    "CheckReply",
    "CheckRequest",
    "Config",
    "Plugin",
    "check_error",
    "endpoint",
    "serve",
]


def endpoint(request: CheckRequest) -> tuple[str, int]:
    """Returns the host and port to check."""
    host, _, port = request.endpoint_address.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise ValueError("the request has no endpoint with a host and port")
    return host.strip("[]"), int(port)


def check_error(error: Exception) -> CheckReply:
    """Returns FAILURE if the target caused the error or its cause, and otherwise INCONCLUSIVE."""
    fault = faults.find(error)
    if fault.error_class is None:
        detail = f"the probe could not run the check: {fault.detail}"
        return CheckReply(result="RESULT_INCONCLUSIVE", detail=detail)
    return CheckReply(
        result="RESULT_FAILURE",
        error_class=getattr(pb, "ERROR_CLASS_" + fault.error_class),
        status=fault.status,
        detail=fault.detail,
    )


def serve(plugin: Plugin, check: Callable[[CheckRequest, Call], Optional[CheckReply]]) -> None:
    """Runs the plugin until the host stops it. None or an exception counts as INCONCLUSIVE.

    Call.timeout ends at the check's timeout. A reply without a latency gets the call's duration.
    """

    def handle(request: CheckRequest, call: Call) -> CheckReply:
        began = time.monotonic()
        timeout = request.timeout.seconds + request.timeout.nanos / 1e9
        if timeout > 0:
            call = Call(call.config, min(call.deadline, began + timeout))
        reply = CheckReply()
        reply.CopyFrom(check(request, call) or CheckReply(result="RESULT_INCONCLUSIVE"))
        if not reply.HasField("latency"):
            reply.latency.FromNanoseconds(int((time.monotonic() - began) * 1e9))
        return reply

    run(plugin, Method("KIND_PROBE", "plugin.v1.Probe", "Check", CheckRequest, handle))
