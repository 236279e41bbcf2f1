"""librdkafka with default settings: sends 20 records a second to each partition.

Prints the partition of each acknowledged record. Usage: producer.py BOOTSTRAP TOPIC PARTITIONS
"""

import sys
import time

from confluent_kafka import KafkaError, Message, Producer


def report(error: KafkaError | None, message: Message) -> None:
    if error is None:
        print(message.partition(), flush=True)


def main() -> None:
    bootstrap, topic, partitions = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap})
    while True:
        for partition in range(int(partitions)):
            producer.produce(topic, b"x" * 100, partition=partition, on_delivery=report)
        next_round = time.monotonic() + 0.05
        while (left := next_round - time.monotonic()) > 0:
            producer.poll(left)


if __name__ == "__main__":
    main()
