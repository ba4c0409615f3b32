"""The gRPC server of every kind of plugin: handshake, lifecycle, logging and shutdown."""

import base64
import contextlib
import datetime
import io
import json
import logging
import os
import select
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from google.protobuf import json_format
from google.protobuf.duration_pb2 import Duration
from plugin.v1 import lifecycle_pb2 as pb

from .definition import Call, Config, Method, Plugin, describe

MAX_INSTANCES = 16384
MAX_CALL_SECONDS = 1800
MAX_TEXT = 1000  # characters of a detail or an error
OPTIONS = [
    ("grpc.max_receive_message_length", 16 << 20),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 10000),
]


@contextlib.contextmanager
def reporting_errors(context: grpc.ServicerContext) -> Iterator[None]:
    """Fails the RPC with the exception of the plugin's code.

    That includes asyncio's CancelledError, after which gRPC would never reply. SystemExit is only
    logged: the call then misses its deadline, and the host restarts a plugin that keeps doing so.
    """
    try:
        yield
    except SystemExit as error:
        logging.exception("the call gets no reply: SystemExit: %s", error)
        raise
    except BaseException as error:
        logging.exception("the call failed")
        # gRPC sends the text in a header, where the escapes of other characters are long.
        text = f"{type(error).__name__}: {error}"[:MAX_TEXT].encode("ascii", "replace")
        context.abort(grpc.StatusCode.UNKNOWN, text.decode())


class Server:
    """Implements the Lifecycle service, and passes the other calls to the plugin."""

    def __init__(self, plugin: Plugin, method: Method) -> None:
        self._plugin = plugin
        self._method = method
        self._changed = threading.Condition()
        self._instances: dict[str, Config] = {}
        self._in_flight = 0
        self._draining = False

    def _begin(self, context: grpc.ServicerContext) -> None:
        """Counts a call until its RPC ends.

        A thread cannot be interrupted, so a canceled call runs on until its timeout. Its
        result is discarded, and a drain does not wait for it.
        """
        with self._changed:
            if self._draining:
                context.abort(grpc.StatusCode.UNAVAILABLE, "plugin is draining")
            self._in_flight += 1
        if not context.add_callback(self._end):
            self._end()
            context.abort(grpc.StatusCode.CANCELLED, "the call was canceled")

    def _end(self) -> None:
        with self._changed:
            self._in_flight -= 1
            self._changed.notify_all()

    def _violations(self, config: Config) -> list[pb.Violation]:
        known = (self._plugin.config_schema or {}).get("properties", {})
        problems = {field: "unknown field" for field in config if field not in known}
        if not problems and self._plugin.validate:
            problems = self._plugin.validate(config)
        return [
            pb.Violation(path="/" + field.replace("~", "~0").replace("/", "~1"), message=message)
            for field, message in problems.items()
        ]

    def configure(
        self, request: pb.ConfigureRequest, context: grpc.ServicerContext
    ) -> pb.ConfigureReply:
        self._begin(context)
        config = json_format.MessageToDict(request.config)
        with reporting_errors(context):
            violations = self._violations(config)
        if not violations and not request.validate_only:
            with self._changed:
                self._instances[request.instance_id] = config
                if len(self._instances) > MAX_INSTANCES:
                    del self._instances[next(iter(self._instances))]
        return pb.ConfigureReply(violations=violations)

    def call(self, request: Any, context: grpc.ServicerContext) -> Any:
        self._begin(context)
        config = self._instances.get(request.instance_id)
        if config is None:
            return context.abort(grpc.StatusCode.FAILED_PRECONDITION, "unknown instance")
        deadline = time.monotonic() + min(context.time_remaining(), MAX_CALL_SECONDS)
        with reporting_errors(context):
            reply = self._method.handle(request, Call(config, deadline))
        reply.detail = reply.detail[:MAX_TEXT]
        return reply

    def watch_health(self, _: object, context: grpc.ServicerContext) -> Iterator[pb.Health]:
        closed = threading.Event()
        if context.add_callback(closed.set):
            yield pb.Health(state="STATE_HEALTHY")
            closed.wait()

    def drain(self, request: pb.DrainRequest, _: object) -> pb.DrainReply:
        with self._changed:
            self._draining = True
            seconds = request.deadline.ToMilliseconds() / 1000 or 30
            self._changed.wait_for(lambda: self._in_flight == 0, seconds)
        return pb.DrainReply()

    def exit(self) -> None:
        self.drain(pb.DrainRequest(deadline=Duration(seconds=1)), None)
        os._exit(0)


def services(
    server: Server, description: pb.DescribeReply, method: Method
) -> list[grpc.GenericRpcHandler]:
    def rpc(
        handler: Callable[..., Any], request: Any, stream: bool = False
    ) -> grpc.RpcMethodHandler:
        wrap = grpc.unary_unary_rpc_method_handler
        if stream:
            wrap = grpc.unary_stream_rpc_method_handler
        return wrap(handler, request.FromString, lambda reply: reply.SerializeToString())

    lifecycle = {
        "Describe": rpc(lambda *_: description, pb.DescribeRequest),
        "Configure": rpc(server.configure, pb.ConfigureRequest),
        "WatchHealth": rpc(server.watch_health, pb.WatchHealthRequest, stream=True),
        "Drain": rpc(server.drain, pb.DrainRequest),
    }
    own = {method.name: rpc(server.call, method.request_type)}
    return [
        grpc.method_handlers_generic_handler("plugin.v1.Lifecycle", lifecycle),
        grpc.method_handlers_generic_handler(method.service, own),
    ]


def credentials() -> tuple[grpc.ServerCredentials, str]:
    """Returns credentials that trust only the host, and the certificate for the handshake."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "localhost")])
    now = datetime.datetime.now(datetime.timezone.utc)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(minutes=1))
        .not_valid_after(now + datetime.timedelta(days=3650))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .sign(key, hashes.SHA256())
    )
    pair = (
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
        certificate.public_bytes(Encoding.PEM),
    )
    host = os.environ["PLUGIN_CLIENT_CERT"].encode()
    encoded = base64.b64encode(certificate.public_bytes(Encoding.DER)).decode().rstrip("=")
    return grpc.ssl_server_credentials([pair], host, require_client_auth=True), encoded


def signal_pipe() -> int:
    """Returns a descriptor that becomes readable when a signal arrives.

    Python runs signal handlers only in the main thread, and a signal that another thread
    receives does not interrupt it. The main thread must wait on this descriptor too.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer)
    return reader


class JSONFormatter(logging.Formatter):
    """Formats a record as a line of the plugin's log."""

    LEVELS = {"DEBUG": "debug", "WARNING": "warn", "ERROR": "error", "CRITICAL": "error"}

    def format(self, record: logging.LogRecord) -> str:
        at = datetime.datetime.fromtimestamp(record.created, datetime.timezone.utc)
        line = {
            "@level": self.LEVELS.get(record.levelname, "info"),
            "@message": record.getMessage()[:MAX_TEXT],
            "@timestamp": at.isoformat(),
        }
        if record.exc_info:
            line["stack"] = self.formatException(record.exc_info)[-MAX_TEXT:]
        return json.dumps(line)


class PrintToLog(io.StringIO):
    """Logs what the plugin prints, because stdout is reserved for the handshake."""

    def __init__(self) -> None:
        super().__init__()
        self._thread = threading.local()

    def write(self, text: str) -> int:
        *lines, self._thread.rest = (getattr(self._thread, "rest", "") + text).split("\n")
        for line in lines:
            logging.info("%s", line)
        return len(text)


def start_logging() -> None:
    handler = logging.StreamHandler()
    handler.setFormatter(JSONFormatter())
    verbose = os.environ.get("DONA_PLUGIN_LOG_LEVEL") in ("trace", "debug")
    level = logging.DEBUG if verbose else logging.INFO
    logging.basicConfig(handlers=[handler], level=level, force=True)
    logging.captureWarnings(True)


def listen(plugin: Plugin, method: Method) -> None:
    """Serves the host until it exits or stops the plugin."""
    description = json_format.ParseDict(describe(plugin, method), pb.DescribeReply())
    start_logging()
    server = Server(plugin, method)
    signals = signal_pipe()
    # Service managers signal the host and its plugins together, so keep serving briefly.
    signal.signal(signal.SIGTERM, lambda *_: threading.Timer(3, server.exit).start())
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    # Canceled calls and lifecycle calls also occupy threads.
    workers = ThreadPoolExecutor(2 * plugin.max_concurrency + 4)
    listener = grpc.server(workers, handlers=services(server, description, method), options=OPTIONS)
    socket = os.path.join(os.environ["PLUGIN_UNIX_SOCKET_DIR"], "plugin.sock")
    tls, certificate = credentials()
    listener.add_secure_port("unix:" + socket, tls)
    listener.start()
    handshake = sys.stdout
    with contextlib.redirect_stdout(PrintToLog()):
        print(f"1|1|unix|{socket}|grpc|{certificate}", file=handshake, flush=True)
        lifeline = int(os.environ["DONA_PLUGIN_LIFELINE"])  # readable when the host exits
        while lifeline not in select.select([lifeline, signals], [], [])[0]:
            os.read(signals, 1)
        server.exit()
