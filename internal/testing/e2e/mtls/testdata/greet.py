"""Calls the example's greeter with grpcio and the SVID in a directory, and prints the result."""

import pathlib
import sys

import grpc

address, directory = sys.argv[1], pathlib.Path(sys.argv[2])
credentials = grpc.ssl_channel_credentials(
    root_certificates=(directory / "bundle.pem").read_bytes(),
    private_key=(directory / "key.pem").read_bytes(),
    certificate_chain=(directory / "cert.pem").read_bytes(),
)
options = [("grpc.ssl_target_name_override", "greeter")]
with grpc.secure_channel(address, credentials, options) as channel:
    greet = channel.unary_unary("/example.Greeter/Greet")
    try:
        print("OK", greet(b"", metadata=[("dona-forwarded-unit", "user-7")], timeout=60))
    except grpc.RpcError as error:
        print(error.code().name, error.details())
