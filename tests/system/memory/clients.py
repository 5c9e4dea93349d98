"""The memory that grows with fetches, requests, producers and groups."""

import select
import struct

from system.harness import wire
from system.harness.broker import free_port
from system.harness.expectation import await_true, expect
from system.memory.manual import MIB, Row
from system.memory.trial import TIMEOUT_S, TOPIC, Trial, batch, check

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
COORDINATOR_NOT_AVAILABLE = 15
NEW_SESSION, NO_SESSION = 0, -1


def fetch_body(partitions: int, epoch: int = NO_SESSION, *, offset: int = 0, bytes_max: int = MIB, wait_ms: int = 0) -> bytes:
    """Of version 7."""
    wanted = wire.array([struct.pack(">iqqi", partition, offset, -1, bytes_max) for partition in range(partitions)])
    head = struct.pack(">iiiibii", -1, wait_ms, 1, 50 * MIB, 0, 0, epoch)
    return bytes(head + wire.array([wire.string(TOPIC) + wanted]) + wire.array([]))


@check("fetch sessions")
def consumers_ask_for_twice_the_sessions_that_fit(trial: Trial, sessions: Row) -> float:
    memory_bytes, request = 512 * MIB, fetch_body(500, NEW_SESSION)
    trial.start(memory_bytes=memory_bytes)
    trial.create(500)
    trial.measure_from_here()
    ids = [struct.unpack_from(">iihi", trial.client.ask(wire.FETCH, 7, request).data)[3] for _ in range(670)]
    expect(ids[0] and not all(ids), f"{ids.count(0)} of {len(ids)} sessions were refused")
    return max(sessions.factor() * memory_bytes, sessions.size("at least _")) + trial.for_buffers()


@check("waiting fetches")
def many_consumers_wait_for_many_partitions(trial: Trial, waiting: Row) -> float:
    consumers, partitions = 300, 1000
    trial.start()
    trial.create(partitions)
    trial.measure_from_here()
    request = wire.frame(wire.FETCH, 7, fetch_body(partitions, wait_ms=TIMEOUT_S * 1000))
    connections = [trial.connect() for _ in range(consumers)]
    for connection in connections:
        connection.socket.sendall(request)
    await_true("the log mentions the limit", lambda: "without a fetch session" in trial.server.log.read_text(encoding="utf-8"))
    # The shard serves its connections in turn, so all consumers wait after two round trips.
    for _ in range(2):
        trial.client.ask(wire.API_VERSIONS, 0, b"")
    expect(trial.growth() > waiting.size() / 3, "the consumers are not waiting")
    # Those beyond the limit get the record too.
    trial.produce(batch(100))
    for connection in connections:
        expect(batch(100)[16:] in connection.receive()[1].data, "a waiting consumer did not get the new record")
    return waiting.size() + 2 * consumers * len(request)


@check("requests and responses")
def consumers_do_not_read_their_responses(trial: Trial, responses: Row) -> float:
    trial.start({"socket.zero.copy.enable": "false", "socket.send.buffer.bytes": 65536})
    trial.create(8)
    trial.produce(batch(500_000), range(8), times=16)
    trial.restart()
    for number in range(300):
        trial.connect_slow_reader().send(wire.FETCH, 7, fetch_body(8, offset=2 * number % 16))
    await_true("responses fill their memory", lambda: trial.growth() > responses.size("_ each") / 4)
    trial.settle()
    return responses.size("_ each") + responses.size("_ of small") + trial.for_cache()


@check("requests and responses")
def consumers_do_not_read_short_slices_of_old_records(trial: Trial, responses: Row) -> float:
    """A slice must not keep the whole buffer that it was read into."""
    trial.start({"socket.send.buffer.bytes": 4096})
    trial.create(8)
    trial.produce(batch(20_000), range(8), times=200)
    trial.restart()
    for number in range(200):
        slow = trial.connect_slow_reader()
        slow.send(wire.FETCH, 7, fetch_body(8, offset=13 * number % 200, bytes_max=30_000))
        select.select([slow.socket], [], [], 0.05)
    trial.settle()
    return responses.size("_ each") + responses.size("_ of small") + trial.for_cache()


@check("requests and responses")
def consumers_do_not_read_short_slices_of_recent_records(trial: Trial, responses: Row) -> float:
    """A slice must not keep its chunk of the tail after the cache has evicted that."""
    trial.start({"socket.send.buffer.bytes": 4096})
    trial.create(2)
    for number in range(200):
        trial.produce(batch(800_000), range(2))
        trial.produce(batch(140_000), range(2))
        slow = trial.connect_slow_reader()
        slow.send(wire.FETCH, 7, fetch_body(2, offset=2 * number + 1))
        select.select([slow.socket], [], [], 1)
    return responses.size("_ each") + responses.size("_ of small") + trial.for_writing(2)


@check("a stored batch above 8 MiB")
def consumers_do_not_read_a_large_batch(trial: Trial, stored: Row) -> float:
    large = batch(9 * MIB)
    trial.start({"socket.zero.copy.enable": "false", "message.max.bytes": len(large)})
    trial.create(1)
    trial.produce(large, times=30)
    trial.restart()
    for offset in range(30):
        trial.connect_slow_reader().send(wire.FETCH, 7, fetch_body(1, offset=offset))
    await_true("the batches fill their memory", lambda: trial.growth() > stored.size("beyond _") / 4)
    trial.settle()
    return stored.size("beyond _") + len(large) + trial.for_cache()


@check("requests and responses")
def producers_do_not_finish_their_requests(trial: Trial, requests: Row) -> float:
    request = wire.frame(wire.PRODUCE, 3, wire.produce_body(TOPIC, bytes(4 * MIB)))
    trial.start()
    trial.push([trial.connect() for _ in range(80)], request[:-1])
    return requests.size("_ each") + len(request)


@check("requests before authentication")
def clients_do_not_finish_their_logins(trial: Trial, logins: Row) -> float:
    address = f"127.0.0.1:{free_port()}"
    trial.start({"listeners": f"PLAINTEXT://{trial.server.bootstrap},SASL_PLAINTEXT://{address}",
                 "sasl.enabled.mechanisms": "SCRAM-SHA-256"})
    connections = [trial.connect(address) for _ in range(300)]
    for connection in connections:
        expect(connection.ask(SASL_HANDSHAKE, 1, wire.string("SCRAM-SHA-256")).i16() == 0, "the handshake failed")
    trial.measure_from_here()
    trial.push(connections, wire.frame(SASL_AUTHENTICATE, 0, wire.sized(bytes(500_000)))[:-1])
    return logins.size() + trial.for_buffers()


@check("idempotent and transactional producers")
def more_producers_write_than_fit(trial: Trial, producers: Row) -> float:
    partitions = range(100)
    trial.start({"producer.state.bytes": 16 * MIB})
    trial.create(len(partitions))
    fitting = producers.setting(trial.settings) // producers.size()
    batches = (wire.batch([b""], producer=(number, 0, 0)) for number in range(2 * fitting // len(partitions)))
    accepted = sum(trial.try_produce(records, partitions).count(0) for records in batches)
    expect(0.9 * fitting <= accepted <= fitting + len(partitions), f"{accepted} producers were accepted, and {fitting} fit")
    return producers.setting(trial.settings) + trial.for_cache()


@check("groups and transactions")
def more_groups_commit_than_fit(trial: Trial, groups: Row) -> float:
    trial.start({"coordinator.memory.bytes": 16 * MIB, "offsets.topic.num.partitions": 1})
    trial.create(100)
    await_true("the coordinator has loaded",
               lambda: wire.find_coordinator(trial.client, "first") == wire.commit_offset(trial.client, "first", TOPIC, 0) == 0)
    offsets = wire.array([struct.pack(">iqi", partition, 0, -1) + wire.string("m" * 4000) for partition in range(100)])
    rest = struct.pack(">ihh", -1, 0, -1) + wire.array([wire.string(TOPIC) + offsets])
    responses = (trial.client.ask(wire.OFFSET_COMMIT, 7, wire.string(f"group-{number}") + rest) for number in range(300))
    errors = {int.from_bytes(response.data[-2:], "big") for response in responses}
    expect(errors == {0, COORDINATOR_NOT_AVAILABLE}, f"the commits got the error codes {errors}")
    return groups.setting(trial.settings) + trial.for_cache()
