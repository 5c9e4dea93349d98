"""Scenarios with backups of a broker that has tiered topics."""

import shutil

from system.harness.expectation import expect
from system.tiered.partition import Sequenced
from system.tiered.stage import Stage
from system.tiered.standalone import contents

WOULD_LOSE_RECORDS = 5


def backup(stage: Stage) -> None:
    bucket, copy = stage.bucket(), stage.home / "backup"
    broker = stage.broker(bucket)
    events = broker.create("events")
    early = Sequenced(events)
    early.write(age_s=3600)
    events.write(3500)
    start = events.await_offloaded()
    broker.tool("backup", "--to", str(copy))
    expect((copy / f"events-0/{start:020}.snapshot").exists(), "the backup lacks the producers of the remote records")
    broker.stop()
    before, command = contents(broker.data), ("restore", "--from", str(copy), "--overwrite")
    broker.reconfigure(dict.fromkeys(bucket.settings()))
    said = broker.tool(*command, code=1)
    expect("only in tiered storage" in said and contents(broker.data) == before, f"no store, and no clean refusal: {said}")
    broker.reconfigure({})
    broker.tool(*command)
    expect((broker.data / "thalweg.store.unclaimed").exists(), "the restored broker owns the store without a claim")
    broker.serve()
    events.verify()
    early.expect_remembered()
    stage.say("a backup is restored only with its store, unclaimed, and with the producers of remote records")


def claim(stage: Stage) -> None:
    broker, older, latest = stage.broker(stage.bucket()), stage.home / "older", stage.home / "latest"
    events = broker.offloaded("events")
    broker.tool("backup", "--to", str(older))
    events.write(100)
    broker.tool("backup", "--to", str(latest))
    broker.stop()
    shutil.rmtree(broker.data)
    shutil.copytree(older, broker.data)
    broker.serve()
    broker.tool("claim-store")
    # Once these offsets have left the disk, no batch shows that they have other records than the latest backup.
    events.write(3500)
    events.await_offloaded()
    before = contents(latest)
    broker.tool("backup", "--to", str(latest), code=WOULD_LOSE_RECORDS)
    expect(contents(latest) == before, "the refused update has changed the backup")
    stage.say("a broker that began on an older backup does not update a later one, even after a claim")
