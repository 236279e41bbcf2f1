#!/usr/bin/env python3
"""Stores some of everything in a cluster: fill.py CLUSTER_URL LOCKGATE.

PLAIN=host:port names a plaintext listener on which anonymous users may do everything: no client library sends the request that sets
configs of a group."""

import json
import os
import socket
import struct
import subprocess
import sys
import time

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

url, lockgate = sys.argv[1:]
folder = url.removeprefix("file://")


def read(name):
    with open(f"{folder}/{name}", encoding="utf-8") as file:
        return json.load(file)


login = {
    "bootstrap.servers": ",".join(read("public/cluster.json")["bootstrap_servers"]),
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": f"{folder}/public/ca.pem",
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "admin",
    "sasl.password": read("admin/admin.json")["current"]["password"],
}
admin = AdminClient(login)
# Nothing may expire, or an archive would be empty in a week.
KEEP = "-c retention.ms=-1 -c delete.retention.ms=3155760000000"


def run(line, stdin=None):
    subprocess.run([lockgate, "--cluster", url, *line.split()], input=stdin, check=True, capture_output=True, text=True)


def produce(topic, records, **settings):
    failed = []
    producer = Producer({**login, "enable.idempotence": True, **settings})
    for record in records:
        producer.produce(topic, on_delivery=lambda error, _: error and failed.append(error), **record)
        producer.poll(0)
    assert producer.flush(60) == 0 and not failed, failed


def topics():
    run(f"topic create codecs -p 5 {KEEP} -c cleanup.policy=delete")
    small = "-c min.cleanable.dirty.ratio=0.01 -c segment.bytes=1048576 -c segment.ms=2000"
    run(f"topic create compacted -p 1 {KEEP} -c cleanup.policy=compact {small}")
    run(f"topic create both -p 1 {KEEP} -c cleanup.policy=compact,delete")
    run(f"topic create kept -p 2 {KEEP} -c cleanup.policy= -c message.timestamp.type=LogAppendTime -c max.message.bytes=2000000")
    run(f"topic create tx -p 2 {KEEP}")
    run(f"topic create trimmed -p 1 {KEEP}")
    run("topic create gone -p 3")
    run("topic delete --yes gone")
    run(f"topic create gone -p 1 {KEEP}")
    run(f"topic create grown -p 1 {KEEP}")
    run("topic alter grown --partitions 4")


def small_appends():
    """Flushes often enough that the broker starts its write-ahead log."""
    producer = Producer({**login, "linger.ms": 0})
    for n in range(600):
        producer.produce("grown", partition=n % 3, value=f"small {n}")
        assert producer.flush(60) == 0


def records():
    for partition, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        batch = [
            {
                "partition": partition,
                "key": f"k{n}" if n % 3 else None,
                "value": f"{codec} {n} " + "pad " * 20,
                "headers": [("n", str(n)), ("codec", codec)] if n % 2 else None,
                "timestamp": 1700000000000 + n,
            }
            for n in range(200)
        ]
        produce("codecs", batch, **{"compression.type": codec, "linger.ms": 50})
    pairs = [("a", "1"), ("b", ""), ("a", None), (b"\xff\x00", b"\x00\xfe")]
    produce("both", [{"key": key, "value": value} for key, value in pairs])
    for part in range(3):
        deleted = lambda n: part == 2 and n % 40 < 5
        produce("compacted", [{"key": f"k{n % 40}", "value": None if deleted(n) else f"{part}-{n}"} for n in range(1000)])
        time.sleep(3)  # so that the next part is in another segment
    produce("kept", [{"partition": n % 2, "key": str(n), "value": "v" * 100} for n in range(50)])
    large = {"partition": 0, "key": "large", "value": "x" * 1500000}
    produce("kept", [large], **{"message.max.bytes": 2000000, "compression.type": "none"})
    produce("gone", [{"value": "again"}])
    produce("grown", [{"partition": n % 4, "value": str(n)} for n in range(40)])
    produce("trimmed", [{"value": str(n)} for n in range(100)])
    for future in admin.delete_records([TopicPartition("trimmed", 0, 60)]).values():
        future.result()


def consume(group, topic, count, **settings):
    """A consumer that has read and committed so many records."""
    consumer = Consumer({**login, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False, **settings})
    consumer.subscribe([topic])
    seen, end = 0, time.time() + 60
    while seen < count and time.time() < end:
        seen += len(consumer.consume(min(50, count - seen), 1))
    assert seen == count, (group, seen)
    consumer.commit(asynchronous=False)
    return consumer


def groups():
    consume("classic", "codecs", 150).close()
    consume("consumer", "codecs", 350, **{"group.protocol": "consumer"}).close()
    noted = ConsumerGroupTopicPartitions("noted", [TopicPartition("grown", 2, 7, "a note")])
    for future in admin.alter_consumer_group_offsets([noted]).values():
        future.result()
    run("group reset-offsets noted -t trimmed --to-earliest")


def transactions():
    """One that is committed, one that is aborted, one that commits a group's offset, and one that stays open."""

    def send(producer, what, count):
        producer.begin_transaction()
        for n in range(count):
            producer.produce("tx", partition=n % 2, key=what, value=f"{what} {n}")
        producer.flush()

    done = Producer({**login, "transactional.id": "done"})
    done.init_transactions()
    send(done, "committed", 10)
    done.commit_transaction()
    send(done, "aborted", 10)
    done.abort_transaction()
    consumer = consume("in-tx", "grown", 5)
    send(done, "with offsets", 4)
    done.send_offsets_to_transaction([TopicPartition("grown", 0, 3)], consumer.consumer_group_metadata())
    done.commit_transaction()
    consumer.close()
    still_open = Producer({**login, "transactional.id": "open", "transaction.timeout.ms": 900000})
    still_open.init_transactions()
    send(still_open, "open", 6)
    return still_open


def access():
    run("user create alice", "alice has a password\n")
    run("user create bob --mechanism SCRAM-SHA-256 --iterations 8192", "bob has a password\n")
    run("user create carol", "carol is deleted\n")
    run("user delete --yes carol")
    for acl in [
        "-p User:alice -t codecs -o Read,Describe",
        "-p User:alice -t gr --prefixed -o Describe",
        "-p User:alice -g * -o Read",
        "-p User:bob -t * -o All --host 127.0.0.1",
        "-p User:bob -t tx -o Read --deny",
        "-p User:bob --transactional-id bob- --prefixed -o Write",
        "-p User:bob --cluster-resource -o DescribeConfigs",
        "-p User:* -t public -o Read",
        "-p User:carol -t gone -o Read",
    ]:
        run(f"acl create {acl}")
    run("acl delete --yes -p User:carol")


def quotas_and_configs():
    for quota in [
        "--user alice producer_byte_rate=1048576 consumer_byte_rate=2097152",
        "--default-user request_percentage=75.5",
        "--client-id app controller_mutation_rate=10",
        "--user bob --default-client-id producer_byte_rate=1000000",
        "--ip 10.1.2.3 connection_creation_rate=5",
        "--default-ip connection_creation_rate=1000",
        "--client-id gone producer_byte_rate=1",
    ]:
        run(f"quota set {quota}")
    run("quota remove --client-id gone")
    run("config set --all-brokers log.segment.bytes=536870912 log.retention.ms=-1")


def group_config():
    """IncrementalAlterConfigs, version 0: `consumer.session.timeout.ms` of the group `consumer`."""

    def string(text):
        return struct.pack(">h", len(text)) + text.encode()

    header = struct.pack(">hhi", 44, 0, 1) + string("fill")
    config = string("consumer.session.timeout.ms") + b"\0" + string("50000")
    body = header + struct.pack(">ib", 1, 32) + string("consumer") + struct.pack(">i", 1) + config + b"\0"
    host, port = os.environ["PLAIN"].split(":")
    with socket.create_connection((host, int(port))) as stream:
        stream.sendall(struct.pack(">i", len(body)) + body)
        answer = stream.recv(1000)
    assert answer[16:18] == b"\0\0", answer


topics()
small_appends()
records()
groups()
left_open = transactions()
access()
quotas_and_configs()
group_config()
# Ending the interpreter would abort the open transaction.
os._exit(0)
