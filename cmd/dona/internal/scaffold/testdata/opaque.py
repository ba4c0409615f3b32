"""A probe whose errors have no recognizable cause. The request's service selects its behavior."""

import contextlib
import ftplib
import imaplib
import socket
import threading
import time

from dodona.probe import Call, CheckReply, CheckRequest, Plugin, check_error, endpoint, serve


def dial(host: str, port: int) -> None:
    with contextlib.suppress(OSError):
        socket.create_connection((host, port)).close()


def act(request: CheckRequest, call: Call) -> None:
    is_proxy = request.HasField("proxy")
    host, port = (request.proxy.host, request.proxy.port) if is_proxy else endpoint(request)
    if request.service == "library":
        imaplib.IMAP4(host, port, timeout=call.timeout)
    elif request.service == "other-library":
        ftplib.FTP().connect(host, port, timeout=call.timeout)
    elif request.service in ("dial", "own-reply"):
        thread = threading.Thread(target=dial, args=(host, port))
        thread.start()
        thread.join()
    elif request.service == "elsewhere":
        dial("127.0.0.1", port)
    elif request.service == "udp":
        with socket.socket(type=socket.SOCK_DGRAM) as connection:
            connection.connect((host, port))
    elif request.service == "slow":
        time.sleep(call.timeout)
    raise RuntimeError("opaque")


def check(request: CheckRequest, call: Call) -> CheckReply:
    try:
        act(request, call)
        return CheckReply(result="RESULT_SUCCESS")
    except Exception as error:
        if request.service == "own-reply":
            return CheckReply(result="RESULT_INCONCLUSIVE", detail="opaque")
        return check_error(error)


serve(Plugin(name="mine", version="0.1.0"), check)
