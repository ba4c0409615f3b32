"""Serves a function as a probe plugin."""

import contextvars
import dataclasses
import time
from collections.abc import Callable
from typing import Optional

from controlplane.v1 import controlplane_pb2 as pb
from plugin.v1.probe_pb2 import CheckReply, CheckRequest

from . import faults, recheck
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

# The faults for which check_error has returned INCONCLUSIVE during the current check.
_unexplained: contextvars.ContextVar[list[faults.Fault]] = contextvars.ContextVar("unexplained")


def endpoint(request: CheckRequest) -> tuple[str, int]:
    """Returns the host and port to check."""
    host, _, port = request.endpoint_address.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise ValueError("the request has no endpoint with a host and port")
    return host.strip("[]"), int(port)


def check_error(error: Exception) -> CheckReply:
    """Returns FAILURE if the target caused the error or its cause, and otherwise INCONCLUSIVE.

    If your function returns that INCONCLUSIVE, serve still reports a FAILURE if the check has
    timed out, or if the target refuses or closes new connections.
    """
    fault = faults.find(error)
    if fault.error_class is None:
        _unexplained.get([]).append(fault)
    return _reply(fault)


def _reply(fault: faults.Fault) -> CheckReply:
    if fault.error_class is None:
        detail = f"the probe could not run the check: {fault.detail}"
        return CheckReply(result="RESULT_INCONCLUSIVE", detail=detail)
    return CheckReply(
        result="RESULT_FAILURE",
        error_class=getattr(pb, "ERROR_CLASS_" + fault.error_class),
        status=fault.status,
        detail=fault.detail,
    )


def _target(request: CheckRequest) -> tuple[str, int]:
    try:
        return endpoint(request)
    except ValueError:
        return request.proxy.host, request.proxy.port


def _explain(fault: faults.Fault, attempts: recheck.Attempts, call: Call) -> Optional[CheckReply]:
    """Returns a FAILURE if the target explains an error that no rule has recognized."""
    if time.monotonic() >= call.deadline and not fault.is_local:
        return _reply(faults.Fault("TIMEOUT", f"request timed out: {fault.detail}"))
    if found := recheck.find(attempts, call):
        return _reply(dataclasses.replace(found, detail=f"{found.detail}: {fault.detail}"))
    return None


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
        unexplained: list[faults.Fault] = []
        _unexplained.set(unexplained)
        with recheck.watch(*_target(request)) as attempts:
            reply.CopyFrom(check(request, call) or CheckReply(result="RESULT_INCONCLUSIVE"))
        if unexplained and reply.result == pb.HealthObservation.RESULT_INCONCLUSIVE:
            reply = _explain(unexplained[-1], attempts, call) or reply
        if not reply.HasField("latency"):
            reply.latency.FromNanoseconds(int((time.monotonic() - began) * 1e9))
        return reply

    run(plugin, Method("KIND_PROBE", "plugin.v1.Probe", "Check", CheckRequest, handle))
