"""Finds out whether the target caused an exception, also if a library has wrapped it."""

import dataclasses
import errno
import re
import socket
import ssl
import urllib.error
from http.client import BadStatusLine, IncompleteRead, LineTooLong
from typing import Optional

# The operating system's errors that only this machine causes.
_LOCAL_ERRNOS = {
    errno.EACCES,
    errno.EADDRNOTAVAIL,
    errno.EAFNOSUPPORT,
    errno.EMFILE,
    errno.ENETDOWN,
    errno.ENETUNREACH,
    errno.ENFILE,
    errno.ENOBUFS,
    errno.ENOMEM,
    errno.EPERM,
}
# Libraries name their exception classes alike. A proxy or the probe's own pool is not the target.
_LOCAL_NAME = re.compile(r"Proxy|PoolTimeout")
_NAMES = {
    "TIMEOUT": r"Timeout",
    "RESET": r"Disconnected|Incomplete(Read|Body)|ClientPayloadError",
    "PROTOCOL": r"RemoteProtocolError",
}
# Drivers that are written in C, such as libpq, keep only the text of a cause.
_DRIVER_NAME = re.compile(r"OperationalError|Connect(ion)?(Error|Failure)")
_TEXTS = {
    "REFUSED": r"connection refused|no route to host",
    "TIMEOUT": r"timed out|timeout expired",
    "RESET": r"connection (reset|closed)|closed the connection|lost connection|eof detected",
    "DNS": r"name or service not known|no address associated|nodename nor servname",
    "TLS": r"certificate verify failed|does not match host name|does not support ssl",
    "TARGET_STATUS": r"the database system is|too many (clients|connections)|slots are reserved",
}
# The server is starting, stopping or full, or has canceled a slow statement.
_SQLSTATES = {"TARGET_STATUS": r"^(57P0[123]|53300)$", "TIMEOUT": r"^57014$"}
_MYSQL_ERRORS = {1040: "TARGET_STATUS", 1053: "TARGET_STATUS", 1969: "TIMEOUT", 3024: "TIMEOUT"}
_GRPC_CODES = {"UNAVAILABLE": "TARGET_STATUS", "DEADLINE_EXCEEDED": "TIMEOUT"}
_GRPC_LOCAL_TEXT = re.compile(r"too many open files|network is unreachable|dns resolution", re.I)

_USERINFO = re.compile(r"""([^\s:/@'"]*:)(?!//)[^\s'"]+@""")
_SECRET = re.compile(
    r"""((?:password|passwd|pwd|secret|token|key|signature)=)('[^']*'|[^\s&'"]+)""", re.I
)
_MAX_CAUSES = 64


@dataclasses.dataclass(frozen=True)
class Fault:
    """The cause of an exception."""

    error_class: Optional[str]  # an ErrorClass without its prefix; None if not the target's fault
    detail: str
    status: int = 0
    is_local: bool = False  # this machine is known to be at fault


def find(error: BaseException) -> Fault:
    """Returns the fault of the innermost cause that has a known one."""
    return _search(error, set()) or Fault(None, _text(error))


def _search(error: BaseException, seen: set[int]) -> Optional[Fault]:
    if id(error) in seen or len(seen) >= _MAX_CAUSES:
        return None
    seen.add(id(error))
    if _LOCAL_NAME.search(_class_names(error)):
        return Fault(None, _text(error), is_local=True)
    if status := _http_status(error):
        return Fault("TARGET_STATUS", f"HTTP status {status}", status)
    members = getattr(error, "exceptions", None)
    if isinstance(members, tuple) and members:
        return _search_group(members, seen)
    if _is_local(error):
        return Fault(None, _text(error), is_local=True)
    error_class = _standard_class(error)
    if error_class is None:
        for cause in _causes(error):
            if fault := _search(cause, seen):
                return fault
        error_class = _library_class(error)
    return Fault(error_class, _text(error)) if error_class else None


def _search_group(members: tuple[BaseException, ...], seen: set[int]) -> Fault:
    """One address that fails locally, such as for lack of IPv6, does not excuse the others."""
    faults = []
    for member in members:
        fault = _search(member, seen)
        if fault is None:
            return Fault(None, _text(member))
        faults.append(fault)
    return next((fault for fault in faults if fault.error_class), faults[0])


def _causes(error: BaseException) -> list[BaseException]:
    causes = [error.__cause__, getattr(error, "reason", None), *error.args]
    # Python also sets __context__ for a bug in an except block. It is a cause only if the
    # package that caught it also defines the new exception.
    context = error.__context__
    if context is not None and context.__traceback__ is not None:
        catcher = context.__traceback__.tb_frame.f_globals.get("__name__", "")
        if catcher.partition(".")[0] == type(error).__module__.partition(".")[0]:
            causes.append(context)
    return [cause for cause in causes if isinstance(cause, BaseException)]


def _http_status(error: BaseException) -> int:
    if isinstance(error, urllib.error.HTTPError):
        return error.code
    for holder in (error, getattr(error, "response", None)):
        for name in ("status_code", "status"):
            status = getattr(holder, name, None)
            if isinstance(status, int) and 300 <= status <= 599:
                return status
    return 0


def _is_local(error: BaseException) -> bool:
    if isinstance(error, socket.gaierror):  # the name server failed
        return error.errno not in (socket.EAI_NONAME, socket.EAI_NODATA)
    # The numbers of TLS errors and of wrappers are not the operating system's.
    return type(error).__module__ == "builtins" and getattr(error, "errno", 0) in _LOCAL_ERRNOS


def _standard_class(error: BaseException) -> Optional[str]:
    unreachable = getattr(error, "errno", None) in (errno.ECONNREFUSED, errno.EHOSTUNREACH)
    classes = {
        "DNS": isinstance(error, socket.gaierror),
        "TIMEOUT": isinstance(error, (TimeoutError, socket.timeout)),
        "TLS": isinstance(error, ssl.SSLError),
        "REFUSED": unreachable,
        "RESET": isinstance(error, (ConnectionError, IncompleteRead)),
        "PROTOCOL": isinstance(error, (BadStatusLine, LineTooLong)),
    }
    return next((name for name, matches in classes.items() if matches), None)


def _library_class(error: BaseException) -> Optional[str]:
    names = _class_names(error)
    code = getattr(error, "code", None)
    if "RpcError" in names and callable(code):
        by_code = _GRPC_CODES.get(code().name)
        if by_code is None or _GRPC_LOCAL_TEXT.search(str(error)):
            return None
        return _match(_TEXTS, str(error).lower()) or by_code
    number = error.args[0] if error.args else None
    if "DatabaseError" in names and isinstance(number, int):
        if number in _MYSQL_ERRORS:
            return _MYSQL_ERRORS[number]
    if sqlstate := getattr(error, "sqlstate", None) or getattr(error, "pgcode", None):
        return _match(_SQLSTATES, str(sqlstate))
    by_text = _match(_TEXTS, str(error).lower()) if _DRIVER_NAME.search(names) else None
    return _match(_NAMES, names) or by_text


def _match(patterns: dict[str, str], text: str) -> Optional[str]:
    return next((name for name, pattern in patterns.items() if re.search(pattern, text)), None)


def _class_names(error: BaseException) -> str:
    return " ".join(base.__name__ for base in type(error).__mro__)


def _text(error: BaseException) -> str:
    """Returns the message on one line, without the credentials of URLs and connection strings."""
    details = getattr(error, "details", None)  # of gRPC, whose own text is a dump
    message = details() if "RpcError" in _class_names(error) and callable(details) else error
    text = " ".join(str(message)[:4096].split()) or type(error).__name__
    text = _SECRET.sub(r"\1***", _USERINFO.sub(r"\1***@", text))
    return text.encode(errors="replace").decode()
