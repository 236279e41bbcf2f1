"""Prints how long records and commits of transactions take (milliseconds): one JSON object with two lists.

Usage: latency_client.py SETTINGS TOPIC RECORDS TRANSACTIONS
SETTINGS is a JSON object with the settings of the connection.
"""

import json
import sys
import time
import uuid
from collections.abc import Callable

from confluent_kafka import Producer


def main() -> None:
    settings, topic = sys.argv[1:3]
    records, transactions = map(int, sys.argv[3:5])
    common = json.loads(settings) | {"acks": "all", "linger.ms": 0}

    producer = Producer(common)
    produced = [waited(lambda: send(producer, topic)) for _ in range(records)]

    transactional = Producer(common | {"transactional.id": str(uuid.uuid4())})
    transactional.init_transactions(60)
    committed = []
    for _ in range(transactions):
        transactional.begin_transaction()
        send(transactional, topic)
        committed.append(waited(lambda: transactional.commit_transaction(60)))
    print(json.dumps({"produced": produced, "committed": committed}))


def send(producer: Producer, topic: str) -> None:
    """Returns when the record is acknowledged."""
    producer.produce(topic, b"x" * 1024)
    if producer.flush(60):
        raise TimeoutError("a record was not acknowledged")


def waited(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return (time.perf_counter() - began) * 1e3


if __name__ == "__main__":
    main()
