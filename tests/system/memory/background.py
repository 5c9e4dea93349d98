"""The memory of compaction and tiered storage."""

import subprocess

from system.harness import wire
from system.harness.broker import events
from system.harness.expectation import await_true
from system.memory.manual import MIB, Row
from system.memory.trial import TIMEOUT_S, TOPIC, Trial, batch, check

PLUGIN = "io.aiven.kafka.tieredstorage"
# So that an upload or a cache of whole segments would exceed the limits.
TIERED_BATCHES, TIERED_BATCH_BYTES = 540, 500_000
TIERED_SEGMENT_BYTES = 256 * MIB


@check("compaction")
def a_log_has_more_keys_than_the_cleaner_holds(trial: Trial, compaction: Row) -> float:
    batch_bytes = MIB // 2
    trial.start({"log.cleaner.enable": "false", "log.cleaner.dedupe.buffer.size": 8 * MIB, "log.cleaner.backoff.ms": 100})
    trial.create(1, {"cleanup.policy": "compact", "segment.bytes": str(8 * MIB)})
    kcat = ["kcat", "-P", "-K:", "-b", trial.server.bootstrap, "-t", TOPIC, "-X", f"batch.size={batch_bytes}"]
    subprocess.run(kcat, input=b"".join(b"%d:v\n" % key for key in range(2_500_000)), check=True, timeout=TIMEOUT_S)
    trial.settings["log.cleaner.enable"] = "true"
    trial.restart()
    # The cleaner may have begun already.
    trial.baseline = 0
    await_true("the log is compacted", lambda: events(trial.server.log.read_text(), "event=compaction_completed"))
    return compaction.setting(trial.settings) + compaction.factor() * batch_bytes + trial.for_buffers()


@check("uploads to tiered storage", "reads from tiered storage")
def a_large_segment_is_uploaded_and_read(trial: Trial, uploads: Row, reads: Row) -> float:
    (trial.home / "store").mkdir()
    trial.start({
        "remote.log.storage.system.enable": "true", "remote.log.storage.manager.class.name": f"{PLUGIN}.RemoteStorageManager",
        "rsm.config.storage.backend.class": f"{PLUGIN}.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": trial.home / "store", "rsm.config.fetch.chunk.cache.size": 32 * MIB,
        "remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 200,
    })
    trial.create(1, {"remote.storage.enable": "true", "local.retention.ms": "1", "segment.bytes": str(TIERED_SEGMENT_BYTES)})
    trial.produce(batch(TIERED_BATCH_BYTES), times=TIERED_BATCHES)
    await_true("the first segment is only remote", lambda: not (trial.server.directory / f"{TOPIC}-0/{0:020}.log").exists())
    trial.expect_within(uploads.size("_ with a directory") + trial.for_writing())
    trial.restart()
    offset = 0
    while offset < TIERED_BATCHES:
        offset += len(read_from(trial, offset)) // TIERED_BATCH_BYTES
    return reads.setting(trial.settings) + reads.size("_ of indexes") + reads.size("_ of free") + trial.for_buffers()


def read_from(trial: Trial, offset: int) -> bytes:
    return bytes(await_true(f"offset {offset} is returned",
                            lambda: wire.fetch(trial.client, TOPIC, offset, wait_ms=500, bytes_min=1)[2]))
