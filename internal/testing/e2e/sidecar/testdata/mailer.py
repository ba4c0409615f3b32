"""A queue worker. Usage: mailer.py VERSION [crash|raise]

It records each start in the Redis list "starts", and each finished job in "done".
"""

import os
import signal
import socket
import sys
import time
import traceback

version, fault = sys.argv[1], "".join(sys.argv[2:])
stopping = False


def stop(*_: object) -> None:
    global stopping
    stopping = True


def redis(command: str) -> str:
    queue.write(command + "\r\n")
    queue.flush()
    reply = queue.readline().strip()
    if reply == "$-1":
        return ""
    return queue.readline().strip() if reply.startswith("$") else reply


def send(job: str) -> None:
    if fault:
        raise KeyError(job)
    redis(f"RPUSH done {version}:{job}")


signal.signal(signal.SIGTERM, stop)
address = (os.environ["QUEUE_HOST"], int(os.environ["QUEUE_PORT"]))
queue = socket.create_connection(address).makefile("rw", newline="")
redis(f"RPUSH starts {version}")
while not stopping:
    job = redis("LPOP jobs")
    try:
        if job:
            send(job)
    except KeyError:
        if fault == "crash":
            raise
        traceback.print_exc()
    time.sleep(0.05)
