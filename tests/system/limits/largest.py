"""The largest requests of every API, and tables that are filled with the longest names."""

import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from system.harness import wire
from system.harness.broker import HarnessError, answers
from system.harness.expectation import expect
from system.harness.wire import unsigned_varint
from system.limits.client import Broker
from system.limits.layout import APIS, BATCH, ELEMENTS_MAX, NAME_BYTES_MAX, Encoder, Filling, fillings, names, parse

DESCRIBE_ACLS, CREATE_ACLS, CREATE_DELEGATION_TOKEN, OFFSET_DELETE, ALTER_CLIENT_QUOTAS, ALTER_SCRAM = 29, 30, 38, 47, 49, 51
JOIN_GROUP, SYNC_GROUP = 11, 14
UNKNOWN_SERVER_ERROR, COORDINATOR_NOT_AVAILABLE, INVALID_REQUEST, POLICY_VIOLATION = -1, 15, 42, 44
# Twice what a table takes of the longest names.
LONG_NAMES = 1024


def prepare(broker: Broker) -> None:
    """Creates `topic` and `group`, and the topic of transactions."""
    with broker.log_in() as connection:
        wire.create_topic(connection, "topic")
        wire.find_coordinator(connection, "group")
        wire.find_transaction_coordinator(connection, "txn")
        expect(wire.produce(connection, "topic", BATCH)[0] == 0, "failed to produce a record")
        expect(commit(connection, "group") == 0, "failed to commit an offset")


def commit(connection: wire.Connection, group: str) -> int:
    topics = wire.array([wire.string("topic") + wire.array([struct.pack(">iqh", 0, 0, 0)])])
    answer = connection.ask(wire.OFFSET_COMMIT, 2, wire.string(group) + struct.pack(">ihq", -1, 0, -1) + topics)
    return int.from_bytes(answer.data[-2:], "big")


def initialize(connection: wire.Connection, txn: str) -> tuple[int, int, int]:
    answer = connection.ask(wire.INIT_PRODUCER_ID, 1, wire.string(txn) + struct.pack(">i", 600_000))
    answer.i32()
    return answer.i16(), answer.i64(), answer.i16()


def every_api_has_a_layout(broker: Broker) -> None:
    with broker.connect() as connection:
        answer = connection.ask(wire.API_VERSIONS, 0, b"")
        answer.i16()
        keys = {key for key, _, _ in answer.array(lambda api: (api.i16(), api.i16(), api.i16()))}
    expect(keys == set(APIS), f"add or remove these keys in tests/system/limits/layout.py: {keys ^ set(APIS)}")


def every_api_takes_its_longest_names_and_lists(broker: Broker) -> None:
    with broker.log_in() as connection:
        error, producer_id, epoch = initialize(connection, "txn")
    expect(error == 0, f"failed to initialize a producer: error {error}")
    # One for each shard. Transactions and ACLs need the requests before them, so neither is split.
    halves = [[key for key in APIS if key < DESCRIBE_ACLS], [key for key in APIS if key >= DESCRIBE_ACLS]]
    with ThreadPoolExecutor(len(halves)) as threads:
        list(threads.map(lambda keys: send_largest(broker, (producer_id, epoch), keys), halves))


def send_largest(broker: Broker, producer: tuple[int, int], keys: list[int]) -> None:
    for key in keys:
        api, version, is_flexible, layout = APIS[key]
        fields = parse(iter(layout.split()))
        for number, filling in enumerate([Filling(None, []), Filling(None, names(fields)), *fillings(fields)]):
            body = Encoder(is_flexible, producer, filling).request(fields)
            with broker.log_in() as connection:
                try:
                    connection.ask(key, version, body, is_flexible)
                except TimeoutError:
                    raise HarnessError(f"{api}, request {number}, got no response") from None
                except wire.Closed:
                    # Long names may be refused. A layout that is wrong must not pass for that.
                    expect(filling.long_names, f"{api}, request {number}, with short names: the connection was closed")
                    expect(answers(broker.server.port), f"the broker exited on {api}, request {number}")


def one_partition_many_times(broker: Broker) -> None:
    """What the sweep does not reach: a fetch that waits, and tombstones of a group with the longest name."""
    with broker.log_in() as connection:
        end = wire.list_offset(connection, "topic", wire.LATEST)[2]
        topics = wire.array([wire.string("topic") + wire.array([struct.pack(">iqi", 0, end, 100)] * (ELEMENTS_MAX - 1))])
        connection.ask(wire.FETCH, 4, struct.pack(">iiiib", -1, 1000, 1, 1000, 0) + topics)
        group = "g" * NAME_BYTES_MAX
        expect(commit(connection, group) == 0, "the longest group id was rejected")
        topics = wire.array([wire.string("topic") + wire.array([bytes(4)] * (ELEMENTS_MAX - 1))])
        expect(connection.ask(OFFSET_DELETE, 0, wire.string(group) + topics).i16() == 0, "failed to delete the offset")


def requests_of_many_megabytes_at_once(broker: Broker) -> None:
    """The APIs that may exceed 2 MiB. A group beyond max.message.bytes or coordinator.memory.bytes is refused."""

    def assign(group: str, mib: int) -> int:
        with broker.log_in() as connection:
            protocols = wire.array([wire.string("p") + wire.sized(bytes(3 << 20))])
            joining = wire.string(group) + struct.pack(">i", 300_000) + wire.string("") + wire.string("other") + protocols
            joined = connection.ask(JOIN_GROUP, 0, joining)
            expect(joined.i16() == 0, "failed to join with a subscription of 3 MiB")
            generation, _, member = joined.i32(), joined.string(), wire.string(joined.string())
            assignments = wire.array([member + wire.sized(bytes(mib << 20))])
            syncing = wire.string(group) + struct.pack(">i", generation) + member + assignments
            return int(connection.ask(SYNC_GROUP, 0, syncing).i16())

    def describe(_: int) -> None:
        with broker.log_in() as connection:
            connection.ask(wire.METADATA, 4, wire.array([wire.string(long_name(number)) for number in range(500)]) + b"\0")

    with ThreadPoolExecutor(2) as threads:
        errors = list(threads.map(assign, ("large", "huge"), (3, 60)))
        list(threads.map(describe, range(4)))
    expect(errors == [UNKNOWN_SERVER_ERROR, COORDINATOR_NOT_AVAILABLE], f"assignments of 3 and 60 MiB got the errors {errors}")
    expect("group_metadata_too_large" in broker.log(), "the log does not say why a group was not stored")


def long_name(number: int) -> str:
    return str(number).ljust(NAME_BYTES_MAX, "x")


def fill(table: str, add: Callable[[list[str]], int], at_once: int, full: int) -> None:
    """Adds long names until the code of the last says `full`; a usual name must still be taken then."""
    batches = ([long_name(first + number) for number in range(at_once)] for first in range(0, LONG_NAMES, at_once))
    error = next((error for error in map(add, batches) if error), 0)
    expect(error == full, f"{table}: error {error} after up to {LONG_NAMES} of the longest names")
    expect(add(["usual"]) == 0, f"{table}: long names leave no room for an ordinary one")


def tables_are_bounded_in_bytes(broker: Broker) -> None:
    with broker.log_in() as connection:

        def acls(groups: list[str]) -> int:
            entry = b"\3" + wire.string("User:a") + wire.string("*") + b"\3\3"
            answer = connection.ask(CREATE_ACLS, 1, wire.array([b"\3" + wire.string(group) + entry for group in groups]))
            answer.i32()
            return int(answer.array(lambda result: (result.i16(), result.string()))[-1][0])

        def quotas(users: list[str]) -> int:
            rate = wire.array([wire.string("producer_byte_rate") + struct.pack(">d?", 1e9, False)])
            entries = [wire.array([wire.string("user") + wire.string(user)]) + rate for user in users]
            answer = connection.ask(ALTER_CLIENT_QUOTAS, 0, wire.array(entries) + b"\0")
            answer.i32()
            results = answer.array(lambda result: (result.i16(), result.string(), result.i32(), result.string(), result.string()))
            return int(results[-1][0])

        def token(renewers: list[str]) -> int:
            # A stored renewer has its type before its name.
            named = wire.array([wire.string("User") + wire.string(renewer[:-5] or renewer) for renewer in renewers])
            return int(connection.ask(CREATE_DELEGATION_TOKEN, 1, named + struct.pack(">q", -1)).i16())

        def passwords(users: list[str]) -> int:
            named = [unsigned_varint(len(user) + 1) + user.encode() for user in users]
            upsertions = b"".join(user + struct.pack(">bi", 1, 4096) + b"\2s\2p\0" for user in named)
            answer = connection.ask(ALTER_SCRAM, 0, b"\1" + unsigned_varint(len(users) + 1) + upsertions + b"\0", flexible=True)
            return int.from_bytes(answer.data.partition(named[-1])[2][:2], "big")

        fill("groups", lambda groups: commit(connection, groups[0]), 1, COORDINATOR_NOT_AVAILABLE)
        fill("transactional ids", lambda ids: initialize(connection, ids[0])[0], 1, COORDINATOR_NOT_AVAILABLE)
        fill("ACLs", acls, 60, INVALID_REQUEST)
        fill("quotas", quotas, 60, INVALID_REQUEST)
        fill("delegation tokens", token, 60, POLICY_VIOLATION)
        fill("users", passwords, 60, POLICY_VIOLATION)


def fetch_sessions_keep_no_long_names(broker: Broker) -> None:
    with broker.log_in("nobody") as connection:

        def fetch(topic: str, session: int = 0, epoch: int = 0) -> tuple[int, int]:
            topics = wire.array([wire.string(topic) + wire.array([struct.pack(">iqqi", 0, 0, -1, 1000)])])
            answer = connection.ask(wire.FETCH, 7, struct.pack(">iiiibii", -1, 0, 0, 1000, 0, session, epoch) + topics + bytes(4))
            answer.i32()
            return answer.i16(), answer.i32()

        expect(fetch(long_name(0)) == (0, 0), "a fetch session was opened for an illegal topic name")
        _, session = fetch("x" * 249)
        expect(session, "no fetch session was opened for the longest legal name")
        expect(fetch(long_name(0), session, 1)[1] == 0, "a fetch session accepted an illegal topic name")


REQUESTS = (every_api_has_a_layout, every_api_takes_its_longest_names_and_lists, one_partition_many_times)
TABLES = (fetch_sessions_keep_no_long_names, tables_are_bounded_in_bytes)
SIZES = (requests_of_many_megabytes_at_once,)
