"""Transactions with offsets on librdkafka with its default settings, while the test kills a broker.

Half of the loops run during the failover. The others continue only after the broker has left their metadata. A third of
them produce nothing, and so have fewer connections.
"""

import os
import threading
import time

import confluent_kafka as ck
import confluent_kafka.admin

import scenarios as s

LOOPS = 12 * int(os.environ.get("LG_LONGER", "1"))
DEADLINE = 90.0
SETTINGS = s.LIBRDKAFKA | {"log_level": 2}


class Loop(threading.Thread):
    def __init__(self, number, failed_over):
        super().__init__(daemon=True)
        self.number, self.failed_over = number, failed_over
        self.producer = ck.Producer(SETTINGS | {"transactional.id": f"loop-{number}"})
        consumer = ck.Consumer({"group.id": f"group-{number}", "log_level": 2})
        self.group = consumer.consumer_group_metadata()
        consumer.close()
        self.started, self.finished = False, False

    def transaction(self):
        self.producer.begin_transaction()
        if self.number % 3:
            self.producer.produce("output", b"record", partition=self.number % 8)
        self.producer.send_offsets_to_transaction([ck.TopicPartition("output", 0, 1)], self.group)
        self.producer.commit_transaction()

    def run(self):
        self.producer.init_transactions()
        self.transaction()
        self.started = True
        while not self.failed_over.wait(0.2):
            if self.number % 2:
                self.transaction()
        while len(self.producer.list_topics("output").brokers) > 2:
            time.sleep(0.2)
        self.transaction()
        self.finished = True


def offsets():
    failed_over = threading.Event()
    admin = confluent_kafka.admin.AdminClient(SETTINGS)
    loops = [Loop(number, failed_over) for number in range(LOOPS)]
    for loop in loops:
        loop.start()
    s.wait_until(lambda: all(loop.started for loop in loops), lambda: "all loops have committed", DEADLINE)
    admin.create_topics([confluent_kafka.admin.NewTopic("started")])["started"].exception()

    def has_left():
        time.sleep(0.2)
        try:
            return len(admin.list_topics("output", 5).brokers) == 2
        except ck.KafkaException:
            return False

    s.wait_until(has_left, lambda: "the killed broker has left", DEADLINE)
    left = time.monotonic()
    failed_over.set()

    def hanging():
        return [loop.number for loop in loops if not loop.finished]

    s.wait_until(lambda: not hanging(), lambda: f"the loops {hanging()} continue", DEADLINE)
    return {"loops": LOOPS, "seconds after the broker left": round(time.monotonic() - left, 1)}


s.run({"offsets": offsets})
