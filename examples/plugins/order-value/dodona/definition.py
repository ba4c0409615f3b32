"""The types that define a plugin, and its entry point."""

import dataclasses
import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any, Optional

Config = dict[str, Any]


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

    kind: str
    service: str
    name: str
    request_type: Any
    handle: Callable[[Any, Call], Any]


def describe(plugin: Plugin, method: Method) -> dict[str, Any]:
    """Returns the DescribeReply in its JSON form."""
    return {
        "name": plugin.name,
        "version": plugin.version,
        "kind": method.kind,
        "summary": plugin.summary,
        "capabilities": list(plugin.capabilities),
        "maxConcurrency": plugin.max_concurrency,
        "configSchema": json.dumps(plugin.config_schema) if plugin.config_schema else "",
    }


def run(plugin: Plugin, method: Method) -> None:
    """Runs the plugin until the host exits or stops it."""
    if sys.argv[1:] == ["--describe"]:
        print(json.dumps(describe(plugin, method)))
        return
    if os.environ.get("DONA_PLUGIN") != "dona-plugin-v1":
        print("This is a Dodona plugin. Run it with --describe for details.", file=sys.stderr)
        sys.exit(2)
    if "1" not in os.environ["PLUGIN_PROTOCOL_VERSIONS"].split(","):
        sys.exit("the host no longer supports plugin protocol 1: upgrade this plugin")

    from .server import listen  # gRPC loads slowly, and --describe has only 2 s

    listen(plugin, method)
