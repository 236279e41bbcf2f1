"""Produces 50 records a second with librdkafka until standard input ends, and prints each acknowledgement at once.

Usage: drill_client.py TOPIC PARTITIONS
"""

import itertools
import os
import select
import sys

import confluent_kafka as ck

import scenarios as s

# An outage lasts until the test ends it, so records have no timeout.
SETTINGS = s.LIBRDKAFKA | {"enable.idempotence": True, "message.timeout.ms": 0, "reconnect.backoff.max.ms": 1000, "log_level": 2}
# After a stop of all brokers, librdkafka may try only the last ones that it has seen, until this time has passed.
SETTINGS["metadata.recovery.rebootstrap.trigger.ms"] = 10_000


def report(error, message):
    if error:
        raise ck.KafkaException(error)
    print(message.partition(), message.offset(), message.value().decode(), flush=True)


def main(topic, partitions):
    producer = ck.Producer(SETTINGS)
    for number in itertools.count():
        has_ended, _, _ = select.select([sys.stdin], [], [], 0.02)
        if has_ended:
            break
        producer.produce(topic, f"{os.environ['LG_PREFIX']}-{number}", partition=number % partitions, on_delivery=report)
        producer.poll(0)
    producer.flush()


main(sys.argv[1], int(sys.argv[2]))
