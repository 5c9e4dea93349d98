"""Runs every fenced block of docs/tiered-storage.md as printed, on month-old records.

Apart from its ports and `log.dirs`, a broker has only settings that the page names. The endpoint is always set, to loopback.
"""

import json
import re
import shutil
import subprocess
import time
from pathlib import Path

from system.harness.broker import ROOT, free_port, program
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.node import Node, write_properties
from system.harness.shell import shell, shell_environment
from system.kafka4.single_broker import Settings
from system.tiered.partition import EARLIEST, EARLIEST_LOCAL, LATEST, MONTH_S, Partition
from system.tiered.stage import Stage
from system.tiered.stores import BUCKET_SETTING, ENDPOINT_SETTING, KEY_ID, SECRET, Bucket, Directory, Store

MANUAL = ROOT / "docs/tiered-storage.md"
FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
# Whatever would delete records does so at once.
INTERVALS: Settings = {"remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200}
RETENTION_ROUNDS_S = 1.5
RECORDS = 30


class Page:
    """Hands out each block once."""

    def __init__(self) -> None:
        self.text = MANUAL.read_text(encoding="utf-8")
        self.blocks: list[tuple[str, str]] = FENCE.findall(self.text)

    def take(self, language: str, word: str) -> str:
        found = [block for block in self.blocks if block[0] == language and word in block[1]]
        expect(found, f"{MANUAL} has no block of {language} with {word}")
        self.blocks.remove(found[0])
        return found[0][1]

    def settings(self, word: str) -> Settings:
        lines = (line.strip().partition("=") for line in self.take("properties", word).splitlines())
        return {key: value for key, _, value in lines}


class Operator:
    """A directory with `server.properties`, and the broker and the shell that run in it."""

    def __init__(self, stage: Stage, page: Page, name: str, variables: dict[str, str]) -> None:
        self.home, self.page, port = stage.home / name, page, free_port()
        self.home.mkdir()
        self.variables = variables | {"HOME": str(self.home)}
        self.settings: Settings = {"listeners": f"PLAINTEXT://127.0.0.1:{port}", "metrics.listener": "", "log.dirs": "data"}
        command = ["env", "-i", "-C", str(self.home), *(f"{key}={value}" for key, value in self.variables.items()),
                   str(Path(program("thalweg-server")).resolve()), "server.properties"]
        self.broker = Node(name, port, command, self.home / "broker.log")
        stage.callback(self.broker.discard)
        self.events = Partition([self.broker.address], "events", 0)

    def configure(self, settings: Settings) -> None:
        unnamed = [key for key in settings | INTERVALS if key not in self.page.text]
        expect(not unnamed, f"{MANUAL} does not name {unnamed}")
        self.settings |= settings | INTERVALS
        is_local = str(self.settings.get(ENDPOINT_SETTING)).startswith("http://127.0.0.1:")
        expect(is_local or BUCKET_SETTING not in self.settings, "the test must not send requests to a cloud")
        write_properties(self.home / "server.properties", self.settings)

    def run(self, commands: str) -> str:
        inherited = {name: value for name, value in shell_environment().items() if not name.startswith("AWS_")}
        return shell(commands.replace("localhost:9092", self.broker.address), self.home, inherited | self.variables)

    def offload(self) -> None:
        self.events.write(RECORDS, age_s=MONTH_S)
        await_true("old records leave the disk", lambda: self.events.offset(EARLIEST_LOCAL) == len(self.events.records),
                   self.events.state)
        self.expect_all_records()

    def expect_all_records(self) -> None:
        time.sleep(RETENTION_ROUNDS_S)
        self.events.expect_offset(EARLIEST, 0)
        self.events.verify()


def action(method: str, target: str) -> tuple[str, str]:
    """The IAM action and the resource of a request."""
    path, _, query = target.partition("?")
    bucket, _, key = path[1:].partition("/")
    if not key:
        return "s3:ListBucket" if "list-type" in query else f"{method} ?{query}", f"arn:aws:s3:::{bucket}"
    deletion = "AbortMultipartUpload" if "uploadId" in query else "DeleteObject"
    return "s3:" + {"GET": "GetObject", "DELETE": deletion}.get(method, "PutObject"), f"arn:aws:s3:::{bucket}/*"


def expect_allowed(policy: str, requests: list[tuple[str, str]]) -> None:
    allowed = {(name, rule["Resource"]) for rule in json.loads(policy)["Statement"] for name in rule["Action"]}
    # The doctor does without the answer.
    needed = {action(method, target) for method, target in requests if "?versioning" not in target}
    expect(needed and needed <= allowed, f"the policy allows {allowed}, but the requests need {needed}")


def endpoint(bucket: Bucket) -> Settings:
    return {ENDPOINT_SETTING: bucket.settings()[ENDPOINT_SETTING]}


def start(operator: Operator, store: Store, first_commands: str) -> None:
    operator.broker.serve()
    operator.run(first_commands)
    operator.offload()
    expect(store.segments("events") == [0], f"the store has {store.names()}")


def restore(operator: Operator) -> None:
    operator.broker.kill()
    shutil.rmtree(operator.home / "data")
    operator.run(operator.page.take("sh", "--from-store"))
    operator.broker.serve()
    operator.expect_all_records()
    Partition([operator.broker.address], "events", 11).expect_offset(LATEST, 0)
    operator.run(operator.page.take("sh", "claim-store"))
    operator.expect_all_records()


def transform(operator: Operator, store: Directory, first_commands: str) -> None:
    keys, settings = operator.page.take("sh", "openssl"), operator.page.settings("encryption.enabled")
    operator.run(keys)
    operator.configure(settings | {"rsm.config.compression.enabled": "true"})
    start(operator, store, first_commands)
    manifest = json.loads(store.read(next(key for key in store.objects("events") if key.endswith(".rsm-manifest"))))
    expect(manifest["compression"] and "encryption" in manifest, f"the segment is not compressed and encrypted: {manifest}")
    operator.broker.stop()
    operator.run(keys.replace(".pem", "-2.pem"))
    second: Settings = {key.replace("first", "second"): str(value).replace("first", "second").replace(".pem", "-2.pem")
                        for key, value in settings.items()}
    operator.settings |= second
    operator.configure({"rsm.config.encryption.key.pairs": "first,second"})
    operator.broker.serve()
    operator.offload()


def recipe(stage: Stage) -> None:
    page, keys = Page(), {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
    first_settings, first_commands = page.settings("remote.log.storage.system.enable"), page.take("sh", "kafka-topics.sh")
    bucket, requests = stage.bucket(str(first_settings[BUCKET_SETTING])), list[tuple[str, str]]()
    bucket.proxy.requests = requests
    operator = Operator(stage, page, "s3", keys)
    operator.configure(first_settings | endpoint(bucket))
    start(operator, bucket, first_commands)
    restore(operator)
    operator.broker.kill()
    expect_allowed(page.take("json", "Statement"), requests)
    stage.say("the first recipe, the restore and the claim keep month-old records, with the requests that the policy allows")

    bucket, operator = stage.bucket("interoperable"), Operator(stage, page, "gcs", {"AWS_PROFILE": "history"})
    (operator.home / ".aws").mkdir()
    profile = f"[history]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n"
    (operator.home / ".aws/credentials").write_text(profile, encoding="utf-8")
    operator.configure(first_settings | page.settings("googleapis") | endpoint(bucket) | {BUCKET_SETTING: bucket.name})
    start(operator, bucket, first_commands)
    operator.broker.kill()
    stage.say("the settings for Google Cloud Storage work on SeaweedFS, with the keys in a profile")

    directory, operator = stage.directory(), Operator(stage, page, "directory", {})
    operator.configure({"remote.log.storage.system.enable": "true", "rsm.config.storage.root": directory.root})
    transform(operator, directory, first_commands)
    stage.say("a directory takes compressed and encrypted segments, which stay readable after a key rotation")
    expect(not page.blocks, f"no test runs these blocks of {MANUAL}: {page.blocks}")


def variables(stage: Stage) -> None:
    bucket, requests = stage.bucket(), list[tuple[str, str]]()
    bucket.proxy.requests = requests
    settings, profile = bucket.settings() | {"log.dirs": stage.home / "data"}, stage.home / "config"
    url = str(settings.pop(ENDPOINT_SETTING))
    file = write_properties(stage.home / "server.properties", settings)

    def dry_run(source: str, value: str, *options: str) -> str:
        is_variable = source.startswith("AWS_")
        profile.write_text("[default]\n" + ("" if is_variable else f"{source} = {value}\n"), encoding="utf-8")
        given = {"HOME": str(stage.home), "AWS_CONFIG_FILE": str(profile)} | ({source: value} if is_variable else {})
        command = [program("thalweg"), "restore", "--from-store", "--dry-run", "--config", str(file), *options]
        return subprocess.run(command, env=given, capture_output=True, text=True, timeout=DEADLINE_S, check=False).stderr

    for source in ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "endpoint_url"):
        # A log directory with other files is refused before any request, so an ignored source sends none to a cloud.
        said = dry_run(source, "no-url", "--override", f"log.dirs={stage.home}")
        expect(source in said, f"{source} is not read: {said}")
        requests.clear()
        said = dry_run(source, url)
        expect(requests and "no usable segment" in said, f"no request has reached the server that {source} names: {said}")
    stage.say("requests go to the endpoint that a variable or the profile names")
