"""Reads lines of "CLIENT ADDRESS SECONDS", and prints the reply for each client's error."""

import asyncio
import contextlib
import os
import resource
import sys
import urllib.request
from collections.abc import Callable
from typing import Any

import aiohttp
import grpc
import httpx
import psycopg
import psycopg2
import pymysql
import redis
import requests
from dodona.probe import check_error
from google.protobuf import text_format

PASSWORD = "hunter2"
# Those of the current line.
address = ""
timeout = 0


def url(scheme: str) -> str:
    return f"{scheme}://postgres:{PASSWORD}@{address}/?token={PASSWORD}"


def database() -> dict[str, Any]:
    host, port = address.split(":")
    return {"host": host, "port": int(port), "user": "postgres", "password": PASSWORD}


async def with_aiohttp() -> None:
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(timeout)) as session:
        await session.get(url("http"), raise_for_status=True)


def query(sql: str) -> None:
    psycopg2.connect(os.environ["DATABASE_URL"]).cursor().execute(sql)


def while_handling(action: Callable[[], object]) -> None:
    try:
        requests.get(url("http"))
    except requests.ConnectionError:
        action()


def explicit_cause() -> None:
    try:
        requests.get(url("http"))
    except requests.ConnectionError as error:
        raise RuntimeError("no answer") from error


def cycle() -> None:
    first, second = ValueError("first"), ValueError("second")
    first.__cause__, second.__cause__ = second, first
    raise first


def without_descriptors(client: str) -> None:
    with contextlib.ExitStack() as stack:
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        CLIENTS[client]()


CLIENTS: dict[str, Callable[[], object]] = {
    "urllib": lambda: urllib.request.urlopen(f"http://{address}", timeout=timeout),
    "requests": lambda: requests.get(url("http"), timeout=timeout).raise_for_status(),
    "httpx": lambda: httpx.get(url("http"), timeout=timeout).raise_for_status(),
    "aiohttp": lambda: asyncio.run(with_aiohttp()),
    "redis": lambda: redis.from_url(url("redis").rpartition("/")[0], socket_timeout=timeout).ping(),
    "psycopg2": lambda: psycopg2.connect(**database(), connect_timeout=timeout),
    "psycopg": lambda: psycopg.connect(**database(), connect_timeout=timeout),
    "pymysql": lambda: pymysql.connect(**database(), read_timeout=timeout),
    "grpc": lambda: grpc.insecure_channel(address).unary_unary("/a/b")(b"", timeout=timeout),
    "slow-sql": lambda: query("set statement_timeout = 10; select pg_sleep(60)"),
    "wrapped": explicit_cause,
    "bad-sql": lambda: query("select 'connection refused'::int"),
    "bad-url": lambda: requests.get(url("htp")),
    "bad-dsn": lambda: psycopg2.connect(url("postgre").partition("?")[0]),
    "bug": lambda: while_handling(lambda: os.environ["NO_SUCH_VARIABLE"]),
    "bug-in-library-call": lambda: while_handling(lambda: requests.get("no-scheme")),
    "cycle": cycle,
    "dead-proxy": lambda: requests.get(url("http"), proxies={"http": f"http://{address}"}),
    "local-requests": lambda: without_descriptors("requests"),
    "local-redis": lambda: without_descriptors("redis"),
    "local-psycopg2": lambda: without_descriptors("psycopg2"),
}

for line in sys.stdin:
    name, address, seconds = line.split()
    timeout = int(seconds)
    client = CLIENTS[name]
    try:
        client()
        print("no error")
    except Exception as error:
        print(text_format.MessageToString(check_error(error), as_one_line=True))
