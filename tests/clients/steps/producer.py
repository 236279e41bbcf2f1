"""An idempotent librdkafka producer: sends each line of its input as a record, and prints its offset or the error.

Usage: producer.py BOOTSTRAP TOPIC
"""

import sys

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": sys.argv[1], "enable.idempotence": True})
for line in sys.stdin:
    producer.produce(sys.argv[2], line.strip(), on_delivery=lambda error, sent: print(error or sent.offset(), flush=True))
    producer.flush()
