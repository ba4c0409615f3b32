"""What all kinds of plugin share: handshake, lifecycle, logging and shutdown."""

import base64
import contextlib
import dataclasses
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
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Optional

import grpc
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from google.protobuf import json_format
from google.protobuf.duration_pb2 import Duration
from plugin.v1 import lifecycle_pb2 as pb

Config = dict[str, Any]

MAX_INSTANCES = 16384
MAX_CALL_SECONDS = 1800
MAX_TEXT = 1000  # characters of a detail or an error
OPTIONS = [
    ("grpc.max_receive_message_length", 16 << 20),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 10000),
]


@dataclasses.dataclass(frozen=True)
class Plugin:
    """What a plugin reports about itself, and the configuration that it accepts."""

    name: str
    version: str
    summary: str = ""
    # For an analysis: "verdict", "preflight" and "replay".
    capabilities: Sequence[str] = ()
    max_concurrency: int = 64
    # A JSON Schema. Fields that are not among its "properties" are rejected.
    config_schema: Optional[dict[str, Any]] = None
    # Returns a message for each invalid field of a configuration, by the field's name.
    validate: Optional[Callable[[Config], dict[str, str]]] = None


@dataclasses.dataclass(frozen=True)
class Call:
    """The configuration and the deadline of one call."""

    config: Config
    deadline: float  # on the clock of time.monotonic

    @property
    def timeout(self) -> float:
        """The seconds that are left. Pass it to everything that blocks."""
        return max(0.001, self.deadline - time.monotonic())


@dataclasses.dataclass(frozen=True)
class Method:
    """The one RPC of a kind of plugin."""

    kind: int
    service: str
    name: str
    request_type: Any
    handle: Callable[[Any, Call], Any]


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
        try:
            reply = self._method.handle(request, Call(config, deadline))
        except Exception as error:
            logging.exception("the call failed")
            # gRPC sends the text in a header, where the escapes of other characters are long.
            text = f"{type(error).__name__}: {error}"[:MAX_TEXT].encode("ascii", "replace")
            return context.abort(grpc.StatusCode.UNKNOWN, text.decode())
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


def describe(plugin: Plugin, method: Method) -> pb.DescribeReply:
    return pb.DescribeReply(
        name=plugin.name,
        version=plugin.version,
        kind=method.kind,
        summary=plugin.summary,
        capabilities=plugin.capabilities,
        max_concurrency=plugin.max_concurrency,
        config_schema=json.dumps(plugin.config_schema) if plugin.config_schema else "",
    )


def run(plugin: Plugin, method: Method) -> None:
    """Runs the plugin until the host exits or stops it."""
    description = describe(plugin, method)
    if sys.argv[1:] == ["--describe"]:
        print(json_format.MessageToJson(description))
        return
    if os.environ.get("DONA_PLUGIN") != "dona-plugin-v1":
        print("This is a Dodona plugin. Run it with --describe for details.", file=sys.stderr)
        sys.exit(2)
    if "1" not in os.environ["PLUGIN_PROTOCOL_VERSIONS"].split(","):
        sys.exit("the host no longer supports plugin protocol 1: upgrade this plugin")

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
