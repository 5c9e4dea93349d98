"""Follows docs/etcd.md on a real etcd, and checks what the doctor, the metrics and the status page say about its faults.

    etcd-health [--etcd VERSION] [NAME]

Runs the scenarios whose name contains NAME. Requires openssl. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import http.client
import json
import shutil
import sys
import tempfile
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from system.etcd_observed import PAGE, Observed
from system.etcd_procedures import procedures
from system.harness.broker import HarnessError, free_port
from system.harness.etcd import PREFIX, VERSIONS, Etcd
from system.harness.keys import Keys
from system.harness.node import write_properties
from system.harness.shell import documented, expect

QUOTA = 4 << 20
LOGIN = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="admin-secret";'
NOSPACE = 'alarm{alarm="NOSPACE"}'


def fill(etcd: Etcd, size: int) -> None:
    """Another application adds history until the database has this size, or is full."""
    while json.loads(etcd.ctl("endpoint", "status", "--write-out=json"))[0]["Status"]["dbSize"] < size:
        try:
            etcd.ctl("put", "/other", "x" * 120_000)
        except HarnessError as error:
            expect("etcd is full", "space exceeded" in str(error), str(error)[-300:])
            return


def mistakes_are_named(broker: Observed, etcd: Etcd) -> None:
    for command in ("user add reader:r", "role add reader", f"role grant-permission reader --prefix read {PREFIX}/",
                    "user grant-role reader reader"):
        etcd.ctl(*command.split())
    before, absent = etcd.revision(), f"127.0.0.1:{free_port()}"
    broker.doctor("advice", "holds no cluster")
    broker.doctor("advice", "--auto-compaction-retention")
    broker.doctor("ok", "quota of 4.0 MiB")
    broker.doctor("ok", "(its --cert-file) is valid until")
    broker.shell("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=old "
                 "-keyout old.pem -out old.crt && "
                 "openssl x509 -in old.crt -signkey old.pem -days 0 -out expired.crt && cat expired.crt >>old.pem && sleep 1")
    broker.doctor("FAULT", "etcd.ssl.keystore.location expired on", "etcd.ssl.keystore.location=old.pem")
    broker.doctor("FAULT", "etcd.password", "etcd.password=wrong-secret")
    broker.doctor("FAULT", "etcd.prefix", "etcd.prefix=/other")
    broker.doctor("FAULT", "writes", "etcd.username=reader", "etcd.password=r")
    broker.doctor("FAULT", "etcd.ssl.truststore", "etcd.ssl.truststore.location=keys/client.pem")
    broker.doctor("FAULT", absent, f"etcd.endpoints={absent}")
    broker.doctor("advice", absent, f"etcd.endpoints={absent},{etcd.endpoints}")
    for command, words in (
        ("kafka-storage.sh format -t a4Ge7KMDR5CQgJP3Lxs6Rw -c server.properties", "--etcd-config"),
        ("kafka-configs.sh --describe --user a --etcd-config client.properties", "no etcd.endpoints"),
        ("sed s/broker-secret/x/ server.properties >wrong; kafka-configs.sh --describe --user a --etcd-config wrong",
         "etcd.password"),
        (f"kafka-configs.sh --describe --user a --etcd-config server.properties --bootstrap-server {absent}", "can't be used"),
    ):
        said = broker.shell(command, 1)
        expect(f"`{command}` says {words}", words in said, said)
    expect("nothing was written", etcd.revision() == before and "found 0" in etcd.ctl("lease", "list"), etcd.revision())


def manual(home: Path, version: str) -> None:
    """TLS, a user that is limited to the prefix, SCRAM between brokers, and the recovery from a full database."""
    keys = Keys(home / "keys", stores=False)
    shutil.copy(keys.home / "ca.pem", home)
    etcd = Etcd(home, version=version, keys=keys,
                flags=[f"--quota-backend-bytes={QUOTA}", "--client-cert-auth=false", "--trusted-ca-file="])
    broker = Observed(home, etcd, {
        "security.inter.broker.protocol": "SASL_PLAINTEXT", "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
        "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": LOGIN,
    }, "SASL_PLAINTEXT")
    write_properties(home / "client.properties",
                     {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": LOGIN})
    member = f"localhost:{etcd.members[0].port}"
    setup = "".join(documented(PAGE, "## TLS and login")).replace("localhost:2379", member)
    exports = [line for line in setup.splitlines(keepends=True) if line.startswith("export")]
    for user, password in (("thalweg", "broker-secret"), ("admin", "admin-secret")):
        (home / f"{user}.password").write_text(f"{password}\n", encoding="utf-8")
    with etcd.running():
        broker.shell(setup)
        etcd.has_users = True
        mistakes_are_named(broker, etcd)
        broker.doctor("advice" if version == "3.4" else "ok", "has version")
        with broker.running():
            broker.await_metric(f'quota_bytes{{member="{member}"}}', QUOTA)
            broker.await_metric("compacted_revision", 0)
            broker.await_state("healthy")
            fill(etcd, QUOTA * 81 // 100)
            broker.doctor("advice", "of its quota")
            broker.await_state("etcd degraded")
            fill(etcd, 2 * QUOTA)
            broker.doctor("FAULT", "NOSPACE")
            broker.await_metric(NOSPACE, 1)
            broker.await_state("etcd failing")
            said = broker.shell("".join(exports + documented(PAGE, "## Quota and compaction")))
            broker.await_metric("compacted_revision", int(said.partition("compacted revision")[2].split()[0]))
            broker.await_metric(NOSPACE, 0)
            broker.shell(f"kafka-topics.sh --bootstrap-server {broker.address} --command-config client.properties "
                         "--create --topic t")
            broker.await_state("healthy")
            broker.doctor("ok", "last compacted")


def refusals(home: Path, version: str) -> None:
    """An etcd that is down, a second one, an empty one, and an older copy."""
    (home / "other").mkdir()
    etcd = Etcd(home, version=version)
    broker, member = Observed(home, etcd, etcd.settings()), etcd.members[0]

    def replace_data(saved_as: str, by: str | None) -> None:
        etcd.kill()
        member.data.rename(home / saved_as)
        if by:
            shutil.copytree(home / by, member.data)
        etcd.serve()

    try:
        broker.start()
        broker.await_metric(f'up{{member="{member.address}"}}', 0)
        etcd.serve()
        broker.await_start(broker.serves)
        broker.await_state("healthy")
        broker.doctor("FAULT", "etcd.prefix=/typo", "etcd.prefix=/typo")
        with Etcd(home / "other", version=version).running() as other:
            broker.doctor("FAULT", f"The stray one is {other.members[0].address}",
                          f"etcd.endpoints={etcd.endpoints},{other.endpoints}")
        replace_data("older", by=None)
        broker.await_metric("refused", 1)
        broker.doctor("FAULT", "holds no cluster")
        replace_data("empty", by="older")
        broker.await_metric("refused", 0)
        broker.await_state("healthy")
        broker.shell(f"kafka-topics.sh --bootstrap-server {broker.address} --create --topic t")
        replace_data("newer", by="older")
        broker.await_metric("refused", 1)
        broker.await_state("etcd failing", "unhealthy")
        broker.doctor("FAULT", "running broker refuses")
    finally:
        broker.discard()
        etcd.discard()


def withheld(home: Path, version: str) -> None:
    """A proxy denies the status, as etcd 3.6.9 does to all but root, and the pages that replace it."""
    etcd = Etcd(home, version=version, flags=[f"--quota-backend-bytes={QUOTA}"])
    denied = {"/metrics"}

    class Proxy(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            with closing(http.client.HTTPConnection(etcd.members[0].address, timeout=30)) as connection:
                connection.request(self.command, self.path, self.rfile.read(int(self.headers["Content-Length"])))
                response = connection.getresponse()
                code, body = (403, b"permission denied") if self.path in denied else (response.status, response.read())
            self.wfile.write(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (code, len(body), body))

        def do_GET(self) -> None:
            self.do_POST()

    with etcd.running(), ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        broker = Observed(home, etcd, {"etcd.endpoints": f"127.0.0.1:{proxy.server_port}"})
        try:
            broker.doctor(*(("advice", "reports no quota") if version == "3.4" else ("ok", "quota of 4.0 MiB")))
            denied.add("/v3/maintenance/status")
            broker.doctor("unknown", "its size")
            denied.remove("/metrics")
            broker.doctor("ok", "quota of 4.0 MiB")
            fill(etcd, 2 * QUOTA)
            # The /health of 3.4 gives no reason.
            broker.doctor(*(("unknown", "its alarms") if version == "3.4" else ("FAULT", "NOSPACE")))
        finally:
            proxy.shutdown()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", choices=VERSIONS, help="only this version")
    parser.add_argument("name", nargs="?", default="", metavar="NAME")
    options = parser.parse_args()
    chosen = [(one, version) for one in (manual, procedures, refusals, withheld) for version in VERSIONS
              if options.name in one.__name__ and options.etcd in (None, version)]
    if not chosen:
        parser.error(f"no scenario is called {options.name}")
    failed = 0
    for scenario, version in chosen:
        home = Path(tempfile.mkdtemp(prefix="thalweg-etcd-health."))
        try:
            scenario(home, version)
        except HarnessError as error:
            failed += 1
            print(f"FAIL {scenario.__name__} on etcd {version}: {error}\nits files are in {home}", flush=True)
        else:
            shutil.rmtree(home)
    print(f"{len(chosen) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
