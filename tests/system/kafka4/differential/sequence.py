"""One seeded sequence. Its requests depend only on the seed and on the responses so far."""

import secrets
from collections.abc import Callable
from random import Random

from system.harness.broker import HarnessError
from system.kafka4.differential.group import Group
from system.kafka4.differential.producer import Partition, Producer
from system.kafka4.differential.session import PARTITIONS, SHARED_TOPIC, Session, Situation, Step, StuckError, TooSlowError
from system.kafka4.script import Script
from system.kafka4.single_broker import Endpoint

ACTIONS = 45
# A sequence that was too slow for one timeout starts again with the next.
SHORT_TIMEOUTS_MS = (3_000, 10_000, 40_000, 120_000)


class Sequence:
    def __init__(self, session: Session, seed: int) -> None:
        self.session, self.random = session, Random(seed)
        protocols = self.random.choice(((1,), (2,), (1, 2)))
        # The first two are instances of one application, and fence each other.
        self.producers = [Producer(session, self.random, name, protocols) for name in ("x", "x", "y", None)]
        self.group = Group(session, self.random)
        self.partitions = [Partition() for _ in PARTITIONS]

    def run(self) -> None:
        session = self.session
        session.create_topic()
        for _ in range(ACTIONS):
            self.act()
        if self.group.has_member:
            self.group.join_or_leave()
        for producer in self.producers:
            if producer.transaction and producer.transaction.is_ongoing and producer.identity[0] >= 0:
                producer.end()
        session.fetch(is_read_committed=True)
        session.fetch(is_read_committed=False)
        session.describe_producers()
        session.fetch_offsets(is_stable=True, names_partitions=True)
        session.fetch_offsets(is_stable=False, names_partitions=False)

    def act(self) -> None:
        session, group, random = self.session, self.group, self.random
        can_time_out = any(each.is_ongoing and each.has_short_timeout for each in session.transactions.values())
        self.choose(
            (75, self.act_as_producer),
            (40 * can_time_out, session.await_timeouts),
            (5, group.commit),
            (2.5, group.delete_offsets),
            (1.5, group.delete),
            (2, group.join_or_leave),
            (2, self.delete_topic) if session.has_topic else (60, session.create_topic),
            (4, lambda: session.fetch(random.random() < 0.8)),
            (5, lambda: session.fetch_offsets(random.random() < 0.6, random.random() < 0.5)),
        )

    def act_as_producer(self) -> None:
        (producer,) = self.random.choices(self.producers, (72, 5, 14, 9))
        if producer.identity[0] < 0:
            producer.initialize()
            return
        is_transactional = producer.transaction is not None
        self.choose(
            (42, lambda: producer.produce(self.partitions)),
            (11, lambda: producer.repeat(self.partitions)),
            (17 * is_transactional, lambda: producer.commit_offsets(self.group)),
            (22 * is_transactional, producer.end),
            (45 if producer.was_refused else 4, producer.initialize),
        )

    def choose(self, *options: tuple[float, Callable[[], object]]) -> None:
        self.random.choices([action for _, action in options], [weight for weight, _ in options])[0]()

    def delete_topic(self) -> None:
        self.session.delete_topic()
        self.partitions = [Partition() for _ in PARTITIONS]
        # Only Kafka may still have the group. After this neither broker has it, and the comparison can continue.
        if self.session.fetch_offsets(is_stable=True, names_partitions=True) == "none":
            self.group.delete(Situation.LAST_OFFSET_DELETED)


def transcribe(endpoint: Endpoint, shared_topic_id: bytes, seed: int) -> list[Step]:
    """Runs the sequence under names of its own. A failure is its last step."""
    for timeout_ms in SHORT_TIMEOUTS_MS:
        script = Script(endpoint, f"d{seed}-{secrets.token_hex(3)}-")
        script.ids[SHARED_TOPIC] = shared_topic_id
        session = Session(script, timeout_ms)
        try:
            # Some responses depend on whether the client is one of Kafka 4.
            script.call("ApiVersions", 5, ClientSoftwareName="test", ClientSoftwareVersion="1")
            try:
                Sequence(session, seed).run()
            finally:
                script.call("DeleteTopics", 5, TopicNames=[session.topic], TimeoutMs=60_000)
        except TooSlowError:
            continue
        except StuckError:
            session.steps.append(Step("DescribeTransactions", "stuck"))
        except (HarnessError, OSError, LookupError, ValueError) as error:
            session.steps.append(Step("Failure", f"{error!r} {' '.join(script.lines)}"))
        finally:
            script.close()
        return session.steps
    return [*session.steps, Step("Failure", f"the broker is too slow for a transaction timeout of {timeout_ms} ms")]
