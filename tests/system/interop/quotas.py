"""Clients that exceed their quota are throttled and receive a throttle time (KIP-13, KIP-219, KIP-599).

    quotas.py HOST:PORT

Rates are measured over ten seconds, so a burst of that size is allowed. Each client therefore transfers slightly more, and the
excess takes at least the time that the quota implies: a lower bound that holds on any machine.
"""

import sys
import time
import uuid

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from system.interop.administration import Broker, expect

RECORD_BYTES = 65_000
RECORDS = 10
WINDOW_S = 10
WRITTEN_PER_S, READ_PER_S = 50_000, 62_000
# Clients count in milliseconds, and a window is a little longer than it seems.
SLACK_S = 0.2
THROTTLING_QUOTA_EXCEEDED = 89


def set_quotas(broker: Broker, client_id: str, **quotas: float | None) -> None:
    ops = [{"key": key, "value": value or 0.0, "remove": value is None} for key, value in quotas.items()]
    entity = [{"entity_type": "client-id", "entity_name": client_id}]
    answer = broker.ask("AlterClientQuotas", validate_only=False, entries=[{"entity": entity, "ops": ops}])["entries"][0]
    expect("alter", (answer["error_code"], answer["error_message"]), (0, None))
    if len(broker.brokers) > 1:
        # Others are told of it, and nobody says when they know.
        time.sleep(1)


def told_ms(client: KafkaProducer | KafkaConsumer) -> float:
    """The longest that a client of kafka-python was told to wait."""
    return max(float(values["throttle-time-max"]) for values in client.metrics().values() if "throttle-time-max" in values)


def expect_rest(what: str, rested_s: float, longest_ms: float, least_s: float) -> None:
    print(f"{what}: {rested_s:.1f} s, at least {least_s:.1f}; throttle time up to {longest_ms:.0f} ms")
    if rested_s < least_s - SLACK_S:
        raise AssertionError(f"{what} took {rested_s:.2f} s, which is faster than the quota of {least_s:.2f} s")
    # Who is slow by himself stays within the quota, and need not wait.
    if longest_ms > 60_000 or longest_ms == 0 and rested_s < least_s:
        raise AssertionError(f"{what}: the throttle time was {longest_ms} ms")


def writes(bootstrap: str, topic: str, client_id: str) -> None:
    """Through two connections: a quota is one for the whole broker."""
    producers = [KafkaProducer(bootstrap_servers=bootstrap, client_id=client_id, acks=1, linger_ms=0) for _ in range(2)]
    for producer in producers:
        producer.partitions_for(topic)
    began = time.monotonic()
    for number in range(RECORDS):
        producers[number % 2].send(topic, b"x" * RECORD_BYTES, partition=0).get(timeout=30)
    for producer in producers:
        producer.send(topic, b"the end", partition=0).get(timeout=30)
    rested_s = time.monotonic() - began
    longest_ms = max(map(told_ms, producers))
    for producer in producers:
        producer.close()
    expect_rest("writing", rested_s, longest_ms, RECORDS * RECORD_BYTES / WRITTEN_PER_S - WINDOW_S)


def reads(bootstrap: str, topic: str, client_id: str) -> None:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, client_id=client_id, auto_offset_reset="earliest",
                             enable_auto_commit=False, consumer_timeout_ms=20_000)
    consumer.assign([TopicPartition(topic, 0)])
    began = time.monotonic()
    sizes = [len(next(consumer).value) for _ in range(RECORDS + 2)]
    rested_s = time.monotonic() - began
    longest_ms = told_ms(consumer)
    consumer.close()
    expect("read", sum(sizes), RECORDS * RECORD_BYTES + 2 * len(b"the end"))
    expect_rest("reading", rested_s, longest_ms, RECORDS * RECORD_BYTES / READ_PER_S - WINDOW_S)


def changes_topics(broker: Broker, topic: str, client_id: str) -> None:
    """A token a second, 11 at once: the first topic takes more than there are, and the next one is refused."""
    bounded = Broker(broker.bootstrap)
    bounded.connection.client_id = bounded.controller.client_id = client_id

    def create(*counts: int) -> tuple[list[int], float]:
        asked = [{"name": f"{topic}-{count}", "num_partitions": count, "replication_factor": 1, "assignments": [], "configs": []}
                 for count in counts]
        answer = bounded.ask("CreateTopics", 6, topics=asked, timeout_ms=10_000, validate_only=False)
        codes = {result["name"]: result["error_code"] for result in answer["topics"]}
        broker.made.extend(name for name, code in codes.items() if not code)
        return [codes[topic["name"]] for topic in asked], answer["throttle_time_ms"] / 1000

    # The broker counts from when it answers, which a client learns a little later.
    began = time.monotonic()
    codes, rest_s = create(13, 12)
    # Kafka takes them in an order of its own.
    expect("mutations above the quota", sorted(codes), [0, THROTTLING_QUOTA_EXCEEDED])
    expect("after the throttle time", create(1)[0], [0])
    rested_s = time.monotonic() - began
    print(f"topic mutations: throttle time {rest_s:.2f} s, next response after {rested_s:.2f} s")
    if not 0 < rest_s <= min(2.0, rested_s + SLACK_S):
        raise AssertionError(f"a client with a throttle time of {rest_s:.2f} s got a response after {rested_s:.2f} s")


def main(bootstrap: str) -> None:
    client_id = f"interop-quotas-{uuid.uuid4().hex[:12]}"
    with Broker(bootstrap) as broker:
        topic = broker.topic()
        quotas = {"producer_byte_rate": float(WRITTEN_PER_S), "consumer_byte_rate": float(READ_PER_S),
                  "controller_mutation_rate": 1.0}
        set_quotas(broker, client_id, **quotas)
        try:
            changes_topics(broker, topic, client_id)
            writes(bootstrap, topic, client_id)
            reads(bootstrap, topic, client_id)
        finally:
            set_quotas(broker, client_id, **dict.fromkeys(quotas))


if __name__ == "__main__":
    main(sys.argv[1])
