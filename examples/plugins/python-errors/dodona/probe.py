"""Serves a function as a probe plugin."""

import errno
import socket
import ssl
import time
import urllib.error
from collections.abc import Callable
from http.client import BadStatusLine, IncompleteRead, LineTooLong
from typing import Optional

from controlplane.v1 import controlplane_pb2 as pb
from plugin.v1.probe_pb2 import CheckReply, CheckRequest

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
    """Returns FAILURE for a network error that the target caused, and otherwise INCONCLUSIVE."""
    if isinstance(error, urllib.error.HTTPError):
        return CheckReply(
            result="RESULT_FAILURE", error_class="ERROR_CLASS_TARGET_STATUS", status=error.code
        )
    if isinstance(error, urllib.error.URLError) and isinstance(error.reason, Exception):
        error = error.reason
    error_class = _target_fault(error)
    if error_class is None:
        detail = f"the probe could not run the check: {error}"
        return CheckReply(result="RESULT_INCONCLUSIVE", detail=detail)
    return CheckReply(result="RESULT_FAILURE", error_class=error_class, detail=str(error))


def _target_fault(error: Exception) -> Optional[int]:
    code = getattr(error, "errno", None)
    if isinstance(error, socket.gaierror) and code not in (socket.EAI_NONAME, socket.EAI_NODATA):
        return None  # the name server failed
    unreachable = code in (errno.ECONNREFUSED, errno.EHOSTUNREACH)
    classes: list[tuple[int, bool]] = [
        (pb.ERROR_CLASS_DNS, isinstance(error, socket.gaierror)),
        (pb.ERROR_CLASS_TIMEOUT, isinstance(error, (TimeoutError, socket.timeout))),
        (pb.ERROR_CLASS_TLS, isinstance(error, ssl.SSLError)),
        (pb.ERROR_CLASS_REFUSED, unreachable),
        (pb.ERROR_CLASS_RESET, isinstance(error, (ConnectionError, IncompleteRead))),
        (pb.ERROR_CLASS_PROTOCOL, isinstance(error, (BadStatusLine, LineTooLong))),
    ]
    return next((error_class for error_class, matches in classes if matches), None)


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
