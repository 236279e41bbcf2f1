"""Load for a cluster under faults. Everything that is sent, acknowledged, read and committed goes to standard output
as JSON lines. When standard input closes, the load ends, and both topics are read from their start to their end."""

import json
import os
import random
import sys
import threading
import time

import confluent_kafka as ck

PLAIN, TRANSACTIONAL, GROUP = "plain", "transactional", "readers"
# The request timeout is short, so that clients soon leave a paused broker.
TIMEOUT_MS = 4000
RECOVERY_TIMEOUT = float(os.environ["LG_TIMEOUT"])

history = threading.Lock()
stopping = threading.Event()


def note(event, **fields):
    with history:
        sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")


def settings(**extra):
    base = {
        "bootstrap.servers": os.environ["LG_BOOTSTRAP"],
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": os.environ["LG_CA"],
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": os.environ["LG_USER"],
        "sasl.password": os.environ["LG_PASSWORD"],
        "log_level": 0,
        "reconnect.backoff.ms": 50,
        "reconnect.backoff.max.ms": 500,
        "socket.timeout.ms": TIMEOUT_MS,
        "socket.connection.setup.timeout.ms": 3000,
        "topic.metadata.refresh.interval.ms": 1000,
    }
    return base | {key.replace("_", "."): value for key, value in extra.items()}


class Sender:
    """Sends records, and logs their delivery reports."""

    def __init__(self, topic, partitions, **extra):
        self.topic, self.partitions = topic, partitions
        producer = {"enable_idempotence": True, "linger_ms": 5, "request_timeout_ms": TIMEOUT_MS}
        self.producer = ck.Producer(settings(**producer, **extra))

    def send(self, value):
        partition = random.randrange(self.partitions)
        note("sent", topic=self.topic, partition=partition, value=value)
        self.producer.produce(self.topic, value, partition=partition, on_delivery=self.delivered)
        self.producer.poll(0)

    def delivered(self, error, message):
        place = dict(topic=self.topic, partition=message.partition(), value=message.value().decode())
        if error is None:
            note("acknowledged", offset=message.offset(), **place)
        else:
            note("failed", reason=error.str(), **place)


def write(name):
    """An idempotent producer: every record is delivered in the end, whatever happens meanwhile."""
    sender = Sender(PLAIN, 8, message_timeout_ms=120000)
    number = 0
    while not stopping.is_set():
        sender.send(f"{name}-{number}")
        number += 1
        time.sleep(0.02)
    left = sender.producer.flush(RECOVERY_TIMEOUT)
    if left:
        note("stuck", what=f"{left} records of {name} are neither delivered nor refused")


def transact(name):
    """Transactions, one after the other, with the same transactional id for ever."""
    number = 0
    while not stopping.is_set():
        # librdkafka requires a message timeout below the transaction timeout.
        extra = {"transaction_timeout_ms": 20000, "message_timeout_ms": 15000}
        sender = Sender(TRANSACTIONAL, 6, transactional_id=name, **extra)
        try:
            until_done(sender.producer.init_transactions)
            while not stopping.is_set():
                number += 1
                one_transaction(sender, f"{name}.{number}")
                time.sleep(0.05)
        except ck.KafkaException as error:
            # The next producer with this id ends the open transaction.
            note("producer_lost", producer=name, reason=error.args[0].str())
    sender = ck.Producer(settings(transactional_id=name))
    try:
        until_done(sender.init_transactions)
    except ck.KafkaException as error:
        note("stuck", what=f"{name} cannot end its last transaction: {error.args[0].str()}")


def until_done(call):
    """Retries while the error is retriable."""
    end = time.monotonic() + RECOVERY_TIMEOUT
    while True:
        try:
            return call(5)
        except ck.KafkaException as error:
            if not error.args[0].retriable() or time.monotonic() > end:
                raise


def one_transaction(sender, transaction):
    producer, aborts = sender.producer, random.random() < 0.2
    producer.begin_transaction()
    for index in range(random.randint(2, 6)):
        sender.send(f"{transaction}-{index}")
    try:
        if not aborts:
            until_done(producer.commit_transaction)
            return note("committed", transaction=transaction)
    except ck.KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
    until_done(producer.abort_transaction)
    note("aborted", transaction=transaction)


def consume(member):
    """A member of a group that commits what it has read."""
    consumer = ck.Consumer(
        settings(
            group_id=GROUP, enable_auto_commit=False, auto_offset_reset="earliest", isolation_level="read_committed",
            session_timeout_ms=6000, heartbeat_interval_ms=1000,
        )
    )  # fmt: skip
    noted = lambda event: lambda _, given: [note(event, member=member, topic=p.topic, partition=p.partition) for p in given]
    consumer.subscribe([PLAIN, TRANSACTIONAL], on_assign=noted("assigned"), on_revoke=noted("revoked"), on_lost=noted("revoked"))
    last = time.monotonic()
    while not stopping.is_set():
        # One at a time: what came before a rebalance must not be noted after it.
        message = consumer.poll(0.2)
        if message is not None and message.error() is None:
            place = dict(topic=message.topic(), partition=message.partition(), offset=message.offset())
            note("read", member=member, value=message.value().decode(), **place)
        if time.monotonic() - last > 0.5:
            last = time.monotonic()
            commit(consumer, member)
    consumer.close()


def commit(consumer, member):
    try:
        committed = consumer.commit(asynchronous=False)
    except ck.KafkaException:
        # Nothing new, another generation, or a coordinator that moves. The next commit covers it.
        return
    for place in committed or []:
        if place.error is None:
            note("offset_committed", member=member, topic=place.topic, partition=place.partition, offset=place.offset)


def read_all(topic, isolation):
    """Reads up to the current log end, even if the last records are markers or aborted."""
    consumer = ck.Consumer(
        settings(group_id="none", enable_auto_commit=False, isolation_level=isolation, enable_partition_eof=True)
    )
    end = time.monotonic() + RECOVERY_TIMEOUT
    ends = {}
    while len(ends) == 0 or time.monotonic() < end:
        try:
            partitions = consumer.list_topics(topic, 5).topics[topic].partitions
            ends = {index: consumer.get_watermark_offsets(ck.TopicPartition(topic, index), 5)[1] for index in partitions}
            break
        except ck.KafkaException:
            time.sleep(0.2)
    consumer.assign([ck.TopicPartition(topic, index, 0) for index in ends])
    left = {index for index in ends}
    while left and time.monotonic() < end:
        for message in consumer.consume(500, 0.2):
            if message.error() is None:
                place = dict(partition=message.partition(), offset=message.offset(), value=message.value().decode())
                note("found", topic=topic, isolation=isolation, **place)
            elif message.error().code() == ck.KafkaError._PARTITION_EOF and message.offset() >= ends[message.partition()]:
                left.discard(message.partition())
    if left or not ends:
        note("unread")
        note("stuck", what=f"{topic} cannot be read to its end ({isolation}): {sorted(left)} of {ends}")
    consumer.close()


def noted_when_broken(job, name):
    try:
        job(name)
    except Exception as error:
        note("stuck", what=f"{name} ({job.__name__}) broke: {error!r}")


def main():
    work = [(write, "w1"), (write, "w2"), (transact, "t1"), (transact, "t2"), (consume, "m1"), (consume, "m2")]
    threads = [threading.Thread(target=noted_when_broken, args=pair, daemon=True) for pair in work]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    note("healed")
    stopping.set()
    end = time.monotonic() + RECOVERY_TIMEOUT
    for thread, (job, name) in zip(threads, work):
        thread.join(max(0.0, end - time.monotonic()) + 1)
        if thread.is_alive():
            note("stuck", what=f"{name} ({job.__name__}) does not end")
    for topic in [PLAIN, TRANSACTIONAL]:
        for isolation in ["read_uncommitted", "read_committed"]:
            read_all(topic, isolation)
    note("end")
    sys.stdout.flush()
    os._exit(0)


main()
