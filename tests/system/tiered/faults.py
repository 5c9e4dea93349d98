"""Scenarios of one broker whose store fails, or is configured wrongly."""

import http.client
import json
from contextlib import closing

from system.harness.batches import read_batches
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.schema import Channel, succeeded, values_of
from system.kafka4.single_broker import Settings
from system.tiered.load import Task
from system.tiered.partition import EARLIEST, EARLIEST_LOCAL, OFFSET_OUT_OF_RANGE, Partition
from system.tiered.proxy import DOWN, STALLED, Fault, Proxy
from system.tiered.stage import Broker, Stage
from system.tiered.stores import BUCKET_SETTING, KEY_ID, KEY_ID_SETTING, SECRET, SECRET_SETTING, STORAGE

BROKER_RESOURCE = 4
SCATTERED = range(3, 1 << 30, 37)
FAULTS = (DOWN, STALLED, *(Fault("garbled", suffix, SCATTERED) for suffix in (".log", ".indexes", ".rsm-manifest")),
          # The base offset of a batch, which its CRC does not cover.
          Fault("garbled", ".log", range(7, 8)))
# The proxy never responds to a stalled request, so the broker must give it up.
SHORT_DEADLINE: Settings = {f"{STORAGE}s3.api.call.timeout": 3000}


def expect_no_wrong_answer(partition: Partition, offset: int) -> None:
    """A Fetch and a lookup by time may fail, but not with OFFSET_OUT_OF_RANGE. What they return must be right."""
    error, data = partition.fetch(offset)
    expect(error != OFFSET_OUT_OF_RANGE, f"{partition} answers OFFSET_OUT_OF_RANGE at offset {offset}, which is in the store")
    found = [(record.offset, record.value) for batch in read_batches(data) for record in batch.records]
    first = found[0][0] if found else offset
    written = [(record.offset, record.value) for record in partition.records[first:first + len(found)]]
    expect(first <= offset and found == written, f"{partition} returns wrong records at offset {offset}")
    with partition.router() as router:
        request = partition.offset_request(partition.records[offset].timestamp_ms, timeout_ms=300)
        answer = router.call(partition.leader, "ListOffsets", 11, **request)
    expect(answer and (not succeeded(answer) or next(values_of("Offset", answer)) == offset),
           f"the lookup of the time of offset {offset} in {partition} returns {answer}")


def endure(fault: Fault, proxy: Proxy, events: Partition, plain: Partition) -> None:
    """`events` has never been read, so no cache hides the fault."""
    local_start = events.offset(EARLIEST_LOCAL)

    def is_read_harmed() -> bool:
        for offset in (0, 1525):
            expect_no_wrong_answer(events, offset)
        return proxy.harmed["GET"] > 0

    with proxy.failing(fault):
        consumer = Task(events.verify)
        await_true("the broker reads from the store", is_read_harmed)
        plain.write(200)
        plain.verify()
        events.write(2000)
        if fault.kind != "garbled":
            await_true("the broker tries to upload", lambda: proxy.harmed["PUT"] + proxy.harmed["POST"])
            is_read_harmed()
            events.expect_offset(EARLIEST_LOCAL, local_start)
        events.expect_offset(EARLIEST, 0)
        events.verify(events.offset(EARLIEST_LOCAL) if fault.kind != "garbled" else len(events.records) - 100)
    consumer.finish()
    events.await_offloaded()
    events.verify()


def outage(stage: Stage) -> None:
    bucket = stage.bucket()
    broker = stage.broker(bucket, SHORT_DEADLINE)
    plain = broker.create("plain", {})
    for number, fault in enumerate(FAULTS * (3 if stage.is_full else 1)):
        endure(fault, bucket.proxy, broker.offloaded(f"events{number}", 2500), plain)
        stage.say(f"a store that {fault} loses nothing, resets no consumer, and leaves another topic alone")
    sized = broker.offloaded("sized", 4500)
    kept = bucket.segments("sized")[2]
    with bucket.proxy.failing(DOWN):
        sized.configure({"retention.bytes": 2_100_000})
        await_true("retention moves the log start", lambda: sized.offset(EARLIEST) == kept, sized.state)
    await_true("the expired segments leave the store", lambda: bucket.segments("sized")[0] == kept, bucket.names)
    sized.verify(kept)
    stage.say("retention holds while the store is down, and its objects are deleted later")


def deletion(stage: Stage) -> None:
    bucket = stage.bucket()
    broker = stage.broker(bucket, SHORT_DEADLINE)
    kept = broker.offloaded("kept", 2500)
    objects = bucket.names()
    for topic, end in (("running", None), ("stopped", broker.stop), ("killed", broker.kill)):
        doomed = broker.offloaded(topic, 2500)
        with bucket.proxy.failing(DOWN):
            doomed.delete_topic()
            await_true("the broker tries to delete objects", lambda: bucket.proxy.harmed.total())
            if end:
                end()
                broker.serve()
            expect(bucket.objects(topic), "objects were deleted while the store was down")
        await_true(f"only the objects of the topic {topic} are deleted", lambda: bucket.names() == objects, bucket.names)
        stage.say(f"a topic that is deleted during an outage leaves the store afterwards; the broker was {topic} meanwhile")
    with bucket.proxy.failing(DOWN):
        kept.delete_topic()
        successor = broker.create("kept")
        successor.write(2500)
    successor.await_offloaded()
    await_true("the objects of the deleted topic are gone", lambda: not set(objects) & set(bucket.names()), bucket.names)
    successor.verify()
    stage.say("a new topic of the same name keeps its objects")


def published(broker: Broker) -> dict[str, str]:
    """Everything that a running broker tells about itself."""
    texts = {"the log": broker.log.read_text(encoding="utf-8", errors="replace")}
    for path in ("/", "/status.json", "/metrics"):
        with closing(http.client.HTTPConnection(broker.metrics_address, timeout=DEADLINE_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            expect(response.status == 200, f"GET {path} has the status {response.status}")
            texts[path] = response.read().decode()
    with closing(Channel(broker.address)) as channel:
        found = channel.call("DescribeConfigs", 4, IncludeSynonyms=True, IncludeDocumentation=True,
                             Resources=[{"ResourceType": BROKER_RESOURCE, "ResourceName": "0", "ConfigurationKeys": None}])
    expect(succeeded(found), f"DescribeConfigs failed: {found}")
    return texts | {"DescribeConfigs": str(found)}


def expect_no_secret(texts: dict[str, str]) -> None:
    """The wrong secret contains the right one."""
    leaks = [place for place, text in texts.items() if SECRET in text]
    expect(not leaks, f"the secret key appears in {', '.join(leaks)}")


def expect_named(broker: Broker, events: Partition, names: tuple[str, ...]) -> None:
    """Uploads must fail with a message that has one of these names, and keep the segments on the disk."""
    def is_named(text: str) -> bool:
        return any(name in text for name in names)

    def upload_errors() -> str:
        return " ".join(filter(None, values_of("error", json.loads(published(broker)["/status.json"])["tiered"])))

    await_true(f"the status page names {names}", lambda: is_named(upload_errors()), upload_errors)
    warnings = [line for line in broker.logged().splitlines() if " WARN " in line or " ERROR " in line]
    expect(any(map(is_named, warnings)), f"no warning names {names}, see {broker.log}")
    diagnosis = broker.tool("doctor", code=1)
    expect(any(line.startswith("FAULT") and is_named(line) for line in diagnosis.splitlines()),
           f"doctor does not name {names}: {diagnosis}")
    expect_no_secret(published(broker) | {"doctor": diagnosis})
    events.expect_offset(EARLIEST_LOCAL, 0)


def mistakes(stage: Stage) -> None:
    bucket = stage.bucket()
    cases: dict[str, tuple[Settings, tuple[str, ...]]] = {
        "bucket": ({BUCKET_SETTING: "misspelled-bucket"}, ("misspelled-bucket",)),
        "key id": ({KEY_ID_SETTING: "misspelled-key-id"}, ("misspelled-key-id", KEY_ID_SETTING)),
        "secret": ({SECRET_SETTING: f"{SECRET}-misspelled"}, (KEY_ID, SECRET_SETTING))}
    broker = stage.broker(bucket, {"metrics.kafka.names.enable": "true"})
    # The broker stops before it has created `__remote_log_metadata`, and so creates it while it opens its listeners. That
    # change once replaced the image that had the broker's address, and no client found the broker.
    events = broker.create("events")
    for what, (settings, names) in cases.items():
        broker.stop()
        broker.reconfigure(settings)
        broker.serve()
        events.write(1100)
        expect_named(broker, events, names)
        stage.say(f"the log, the status page and doctor name a wrong {what}, and nothing shows the secret")
    broker.stop()
    broker.reconfigure({f"{STORAGE}aws.checksum.check.enabled": "true", "rsm.config.key.prefix": "/a+b/"})
    broker.tool("doctor")
    stage.say("the server accepts checksums, and the signature of a key with a leading slash")
    broker.reconfigure({})
    diagnosis = broker.tool("doctor")
    expect(bucket.name in diagnosis and not bucket.names(), f"doctor must test the bucket and leave no object: {diagnosis}")
    broker.serve()
    events.await_offloaded()
    events.verify()
    expect_no_secret(published(broker) | {"doctor": diagnosis})
    stage.say("with the right settings, the segments that waited are uploaded")
