"""Load for hours. Each partition gets the numbers from 0 on, and its consumer ends the process at the first gap. When standard
input closes, the producers stop, and the consumers have to reach their last numbers."""

import collections
import itertools
import os
import sys
import threading
import time
import traceback

import confluent_kafka as ck

TIMEOUT = 300
ABORTED = -1
CLUSTER = {
    "bootstrap.servers": os.environ["LG_BOOTSTRAP"],
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": os.environ["LG_CA"],
    "sasl.mechanism": "SCRAM-SHA-256",
    "sasl.username": os.environ["LG_USER"],
    "sasl.password": os.environ["LG_PASSWORD"],
    "log_level": 0,
}
WITH_TOKEN = {name: value for name, value in CLUSTER.items() if not name.startswith("sasl.")} | {
    "sasl.mechanism": "OAUTHBEARER",
    "sasl.oauthbearer.method": "oidc",
    "sasl.oauthbearer.client.id": "app",
    "sasl.oauthbearer.client.secret": "secret",
    "sasl.oauthbearer.token.endpoint.url": os.environ["LG_TOKEN_URL"],
}
SOURCE = {"bootstrap.servers": os.environ["LG_SOURCE"]}

stopping = threading.Event()
# For each topic and partition: how many records were acknowledged, and how many were read without a gap.
written, read = collections.Counter(), collections.Counter()


def fail(reason):
    print(reason, file=sys.stderr, flush=True)
    os._exit(1)


def number_of(message):
    return int(message.value().split(b" ", 1)[0])


def delivered(error, message):
    if error:
        fail(f"{message.topic()}: {error}")
    written[message.topic(), message.partition()] += 1


def write(settings, topic, partitions, size_at=lambda seconds: 1_000):
    producer = ck.Producer({**settings, "enable.idempotence": True})
    for count in itertools.count():
        if stopping.wait(0.05):
            break
        value = f"{count // partitions} ".ljust(size_at(time.monotonic()))
        producer.produce(topic, value, str(count % 100), partition=count % partitions, on_delivery=delivered)
        producer.poll(0)
    if producer.flush(TIMEOUT):
        fail(f"{topic}: records were not delivered")


def retried(call):
    while True:
        try:
            return call(TIMEOUT)
        except ck.KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact(topic, partitions):
    producer = ck.Producer({**CLUSTER, "transactional.id": "soak.writer"})
    retried(producer.init_transactions)
    for count in itertools.count():
        if stopping.wait(0.2):
            break
        aborts = count % 5 == 0
        producer.begin_transaction()
        try:
            for partition in range(partitions):
                producer.produce(topic, str(ABORTED if aborts else written[topic, partition]), partition=partition)
            if not aborts:
                retried(producer.commit_transaction)
                written.update((topic, partition) for partition in range(partitions))
                continue
            producer.flush(TIMEOUT)
        except ck.KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        retried(producer.abort_transaction)


def consume(protocol, topics):
    """After a rebalance it reads again from the committed offset. Otherwise each number is the next."""
    settings = {"group.id": f"soak.{protocol}", "group.protocol": protocol, "auto.offset.reset": "earliest"}
    consumer, offsets = ck.Consumer({**CLUSTER, **settings}), {}
    consumer.subscribe(topics)
    while True:
        for message in consumer.consume(100, 0.2):
            place = message.topic(), message.partition()
            if message.error() or message.offset() <= offsets.get(place, -1):
                continue
            if number_of(message) != read[place]:
                fail(f"{place} has {number_of(message)} instead of {read[place]} at offset {message.offset()}")
            offsets[place] = message.offset()
            read[place] += 1


def follow_counts(topic, source, partitions):
    """Kafka Streams counts the records of each key exactly once, so each count is the next."""
    consumer, counts = ck.Consumer({**CLUSTER, "group.id": "soak.counts"}), collections.Counter()
    consumer.assign([ck.TopicPartition(topic, 0, ck.OFFSET_BEGINNING)])
    while True:
        for message in (message for message in consumer.consume(100, 0.2) if not message.error()):
            key, count = int(message.key()), int.from_bytes(message.value(), "big")
            counts[key] += 1
            if count != counts[key]:
                fail(f"key {key} has the count {count} instead of {counts[key]} at offset {message.offset()}")
            read[source, key % partitions] += 1


def work(topic):
    """Jobs come in any order, and may be repeated."""
    consumer, early = ck.ShareConsumer({**CLUSTER, "group.id": "soak.workers"}), set()
    consumer.subscribe([topic])
    while True:
        try:
            jobs = [job for job in consumer.poll(0.5) if not job.error()]
        except ck.KafkaException as error:
            if error.args[0].fatal():
                raise
            continue
        for job in jobs:
            place = topic, job.partition()
            if number_of(job) >= read[place]:
                early.add((place, number_of(job)))
            while (place, read[place]) in early:
                early.remove((place, read[place]))
                read[place] += 1


def start(job, *arguments):
    def run():
        try:
            job(*arguments)
        except Exception:
            fail(traceback.format_exc())

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def main():
    writers = [
        start(write, CLUSTER, "soak.journal", 6),
        start(write, WITH_TOKEN, "soak.bucket", 3),
        # In every other minute, the bucket is cheaper than the journal.
        start(write, CLUSTER, "soak.auto", 1, lambda seconds: 150_000 if seconds // 60 % 2 else 100),
        start(write, CLUSTER, "soak.jobs", 2),
        start(write, CLUSTER, "soak.compacted", 1),
        start(write, CLUSTER, "soak.counted-in", 2),
        start(write, SOURCE, "mirrored", 2),
        start(transact, "soak.transactions", 3),
    ]
    start(consume, "classic", ["soak.journal", "soak.transactions", "mirrored"])
    start(consume, "consumer", ["soak.bucket", "soak.auto", "soak.compacted"])
    start(follow_counts, "soak.counted-out", "soak.counted-in", 2)
    start(work, "soak.jobs")
    sys.stdin.read()
    stopping.set()
    end = time.monotonic() + TIMEOUT
    for writer in writers:
        writer.join(max(0, end - time.monotonic()))
    while read != written and time.monotonic() < end:
        time.sleep(1)
    if read != written or any(writer.is_alive() for writer in writers):
        fail(f"not read: {written - read}; not acknowledged: {read - written}")
    print(f"{written.total()} records in {len(written)} partitions were acknowledged and read", flush=True)
    os._exit(0)


main()
