"""librdkafka's queries of offsets fail while a partition changes its leader, whereas its producers and consumers retry."""

import time

import confluent_kafka as ck

import scenarios as s

LEADER_CHANGES = {
    ck.KafkaError.LEADER_NOT_AVAILABLE,
    ck.KafkaError.NOT_LEADER_FOR_PARTITION,
    # A group's coordinator is the leader of its partition of __consumer_offsets.
    ck.KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    ck.KafkaError.COORDINATOR_NOT_AVAILABLE,
    ck.KafkaError.NOT_COORDINATOR,
}


def ask_leaders(call):
    """Returns the result of `call`, which is repeated while a partition moves. The balancer can start a move at any time."""
    end = time.monotonic() + s.DEADLINE
    while True:
        try:
            return call()
        except ck.KafkaException as error:
            if error.args[0].code() not in LEADER_CHANGES or time.monotonic() > end:
                raise
        time.sleep(0.1)
