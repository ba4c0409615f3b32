"""The grpcio equivalent of client.go, with a port in its target."""

import json
import sys

import grpc

channel = grpc.insecure_channel("xds:///web:8080")
# Without a subscriber, grpcio 1.51 rarely polls its sockets unless a call is in flight.
channel.subscribe(lambda state: None)
method = channel.unary_unary("/test.Web/Name")


def call(headers: dict[str, str]) -> str:
    try:
        reply: bytes = method(b"", metadata=list(headers.items()), timeout=60)
    except grpc.RpcError as error:
        print(error.details(), file=sys.stderr)
        return str(error.code().value[0])
    return reply[2:].decode()  # after the tag and length


for line in sys.stdin:
    print(*(call(json.loads(line)) for _ in range(10)), flush=True)
