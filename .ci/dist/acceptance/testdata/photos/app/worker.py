from rq import Worker

from app import queue
from library.jobs import identify

with open("uploads/workers.log", "a") as log:
    print(identify().split()[0], file=log)
Worker([queue], connection=queue.connection).work(logging_level="WARNING")
