"""The Dodona plugin protocol for an analysis: handshake, lifecycle and shutdown."""

import base64
import contextlib
import datetime
import os
import select
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from google.protobuf import json_format
from plugin.v1 import lifecycle_pb2 as pb
from plugin.v1.analysis_pb2 import EvaluateReply, EvaluateRequest

Config = dict[str, Any]
Validate = Callable[[Config], list[pb.Violation]]
Evaluate = Callable[[EvaluateRequest, Config], EvaluateReply]

MAX_INSTANCES = 16384
OPTIONS = [
    ("grpc.max_receive_message_length", 16 << 20),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 10000),
]


class Plugin:
    """Implements the Lifecycle and Analysis services."""

    def __init__(self, validate: Validate, evaluate: Evaluate) -> None:
        self._validate, self._evaluate = validate, evaluate
        self._changed = threading.Condition()
        self._instances: dict[str, Config] = {}
        self._in_flight = 0
        self._draining = False

    @contextlib.contextmanager
    def _call(self, context: grpc.ServicerContext) -> Iterator[None]:
        with self._changed:
            if self._draining:
                context.abort(grpc.StatusCode.UNAVAILABLE, "plugin is draining")
            self._in_flight += 1
        try:
            yield
        finally:
            with self._changed:
                self._in_flight -= 1
                self._changed.notify_all()

    def configure(
        self, request: pb.ConfigureRequest, context: grpc.ServicerContext
    ) -> pb.ConfigureReply:
        with self._call(context):
            config = dict(request.config.items())
            violations = self._validate(config)
            if not violations and not request.validate_only:
                with self._changed:
                    self._instances[request.instance_id] = config
                    if len(self._instances) > MAX_INSTANCES:
                        del self._instances[next(iter(self._instances))]
            return pb.ConfigureReply(violations=violations)

    def evaluate(self, request: EvaluateRequest, context: grpc.ServicerContext) -> EvaluateReply:
        with self._call(context):
            config = self._instances.get(request.instance_id)
            if config is None:
                return context.abort(grpc.StatusCode.FAILED_PRECONDITION, "unknown instance")
            return self._evaluate(request, config)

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
        self.drain(pb.DrainRequest(deadline={"seconds": 1}), None)
        os._exit(0)


def services(plugin: Plugin, description: pb.DescribeReply) -> list[grpc.GenericRpcHandler]:
    def method(
        handler: Callable[..., Any], request: Any, stream: bool = False
    ) -> grpc.RpcMethodHandler:
        wrap = grpc.unary_unary_rpc_method_handler
        if stream:
            wrap = grpc.unary_stream_rpc_method_handler
        return wrap(handler, request.FromString, lambda reply: reply.SerializeToString())

    lifecycle = {
        "Describe": method(lambda *_: description, pb.DescribeRequest),
        "Configure": method(plugin.configure, pb.ConfigureRequest),
        "WatchHealth": method(plugin.watch_health, pb.WatchHealthRequest, stream=True),
        "Drain": method(plugin.drain, pb.DrainRequest),
    }
    analysis = {"Evaluate": method(plugin.evaluate, EvaluateRequest)}
    return [
        grpc.method_handlers_generic_handler("plugin.v1.Lifecycle", lifecycle),
        grpc.method_handlers_generic_handler("plugin.v1.Analysis", analysis),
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


def serve(description: pb.DescribeReply, validate: Validate, evaluate: Evaluate) -> None:
    """Runs the plugin until the host exits or stops it."""
    if sys.argv[1:] == ["--describe"]:
        print(json_format.MessageToJson(description))
        return
    if os.environ.get("DONA_PLUGIN") != "dona-plugin-v1":
        print("This is a Dodona plugin. Run it with --describe for details.", file=sys.stderr)
        sys.exit(2)
    if "1" not in os.environ["PLUGIN_PROTOCOL_VERSIONS"].split(","):
        sys.exit("the host no longer supports plugin protocol 1: upgrade this plugin")

    plugin = Plugin(validate, evaluate)
    signals = signal_pipe()
    # Service managers signal the host and its plugins together, so keep serving briefly.
    signal.signal(signal.SIGTERM, lambda *_: threading.Timer(3, plugin.exit).start())
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    workers = ThreadPoolExecutor(description.max_concurrency + 4)  # and lifecycle calls
    server = grpc.server(workers, handlers=services(plugin, description), options=OPTIONS)
    socket = os.path.join(os.environ["PLUGIN_UNIX_SOCKET_DIR"], "plugin.sock")
    tls, certificate = credentials()
    server.add_secure_port("unix:" + socket, tls)
    server.start()
    print(f"1|1|unix|{socket}|grpc|{certificate}", flush=True)
    lifeline = int(os.environ["DONA_PLUGIN_LIFELINE"])  # readable when the host exits
    while lifeline not in select.select([lifeline, signals], [], [])[0]:
        os.read(signals, 1)
    plugin.exit()
