"""Connects to a check's target again, to explain an error that a library has made opaque.

It connects only to addresses that the probe itself has just tried over TCP. The target may use UDP,
be reachable only through a proxy, or be an address that the probe's own rules deny.
"""

import contextlib
import dataclasses
import socket
import sys
from collections.abc import Iterator
from typing import Any, Optional

from . import faults
from .definition import Call

# How long a connection must stay open. A proxy without a backend closes it sooner, and a healthy
# server gives a silent client at least a second.
_OPEN_SECONDS = 0.8


@dataclasses.dataclass(eq=False)
class Attempts:
    """The TCP connections that this process has attempted to a target's port during a check."""

    host: str
    port: int
    addresses: set[tuple[int, str]] = dataclasses.field(default_factory=set)  # family and host


# Libraries connect in threads of their own, so an attempt is recorded for every running check.
_running: set[Attempts] = set()


def _record(event: str, args: tuple[Any, ...]) -> None:
    if event != "socket.connect":
        return
    connection, address = args
    is_ip = connection.family in (socket.AF_INET, socket.AF_INET6)
    if is_ip and connection.type == socket.SOCK_STREAM:
        for attempts in _running.copy():
            if attempts.port == address[1]:
                attempts.addresses.add((connection.family, str(address[0])))


sys.addaudithook(_record)


@contextlib.contextmanager
def watch(host: str, port: int) -> Iterator[Attempts]:
    """Records the attempts until the block ends."""
    attempts = Attempts(host, port)
    _running.add(attempts)
    try:
        yield attempts
    finally:
        _running.discard(attempts)


def find(attempts: Attempts, call: Call) -> Optional[faults.Fault]:
    """Returns a fault if the target refuses or closes a connection at each attempted address."""
    fault = None
    for family, host in _of_target(attempts):
        try:
            if not _closes(family, (host, attempts.port), call):
                return None
            fault = faults.Fault("RESET", "the target closes new connections")
        except ConnectionRefusedError:
            fault = faults.Fault("REFUSED", "connection refused")
        except OSError as error:
            found = faults.find(error)
            if found.error_class in ("REFUSED", "RESET"):
                fault = found
            elif not found.is_local:  # an address without a route does not excuse the others
                return None
    return fault


def _of_target(attempts: Attempts) -> list[tuple[int, str]]:
    tried = attempts.addresses.copy()
    names = {attempts.host}
    if any(host not in names for _, host in tried):
        with contextlib.suppress(OSError, UnicodeError):
            names.update(str(info[4][0]) for info in socket.getaddrinfo(attempts.host, None))
    return [(family, host) for family, host in tried if host in names]


def _closes(family: int, address: tuple[str, int], call: Call) -> bool:
    """Sends nothing, so that no protocol can reject the connection for what it contains."""
    with socket.socket(family) as connection:
        connection.settimeout(call.timeout)
        connection.connect(address)
        connection.settimeout(min(call.timeout, _OPEN_SECONDS))
        return connection.recv(1) == b""
