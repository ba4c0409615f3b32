"""The Dodona plugin protocol. Import dodona.analysis or dodona.probe, and do not edit them."""

import importlib.util
import os
import sys

_DEBIAN_PACKAGES = {
    "grpc": "python3-grpcio",
    "google.protobuf": "python3-protobuf",
    "cryptography": "python3-cryptography",
}


def _installed(module: str) -> bool:
    try:
        return importlib.util.find_spec(module) is not None
    except ModuleNotFoundError:  # its parent package is missing
        return False


_missing = [package for module, package in _DEBIAN_PACKAGES.items() if not _installed(module)]
if _missing:
    sys.exit(
        f"{sys.executable} lacks libraries that this plugin requires; "
        f"on Debian, run: apt-get install {' '.join(_missing)}"
    )

# The generated protocol modules import each other by top-level names, such as plugin.v1.
sys.path.append(os.path.join(os.path.dirname(__file__), "generated"))
