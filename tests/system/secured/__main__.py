"""Tests real clients on listeners with TLS and SASL, with valid and invalid credentials.

    secured [--keep]

Starts a server with a listener for each security protocol and newly generated keys. kcat, kafka-python, Kafka's tools and our own
then produce and consume. A client with a wrong password, no certificate or the wrong protocol must be rejected with an error. No
secret may appear in the server's log or in our tools' output. An authorizer allows these clients everything, and two more users
what kafka-acls.sh grants them. Requires kcat, openssl, keytool and the clients from tests/system/install-clients.
Environment: THALWEG_SERVER, THALWEG, THALWEG_LOADGEN, TMPDIR.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, free_port, program
from system.harness.keys import STORE, Keys, run
from system.harness.node import Standalone, installed, java
from system.harness.shell import eventually
from system.secured import certificates, configuration, delegation, reconfiguration, resumption, revocation, tokens
from system.secured.issuer import Issuer

SUPER_USERS = ("User:ANONYMOUS", "User:al", "User:CN=client")
SECRET = "pa$$w0rd-of-al"
LISTENERS = {"PLAINTEXT": "PLAINTEXT", "SSL": "SSL", "SASL_PLAINTEXT": "SASL_PLAINTEXT", "SASL_SSL": "SASL_SSL", "MUTUAL": "SSL"}
TOKEN_LISTENERS = {tokens.SIGNED: "SASL_PLAINTEXT", tokens.UNSECURED: "SASL_PLAINTEXT"}
TOPIC = "secured"
SCRAM = ("SCRAM-SHA-256", "SCRAM-SHA-512")
NEW_CERTIFICATE_DEADLINE_S = 30


class Secured:
    def __init__(self, home: Path) -> None:
        self.home, self.keys = home, Keys(home / "keys")
        self.issuer = Issuer(home / "issuer")
        protocols = LISTENERS | TOKEN_LISTENERS
        self.ports = {name: free_port() for name in protocols}
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        settings: dict[str, object] = {
            "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items()),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
            "log.dirs": home / "data",
            "broker.id": 0,
            "num.shards": 2,
            "sasl.enabled.mechanisms": ",".join(("PLAIN", *SCRAM)),
            "sasl.jaas.config": f'{module} required user_al="{SECRET}" user_bo="{SECRET}" user_eve="{SECRET}";',
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": ";".join(SUPER_USERS),
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": home / "keys/server-both.pem",
            "listener.name.sasl_ssl.ssl.keystore.type": "PKCS12",
            "listener.name.sasl_ssl.ssl.keystore.location": home / "keys/server.p12",
            "listener.name.sasl_ssl.ssl.keystore.password": STORE,
            "listener.name.mutual.ssl.keystore.type": "JKS",
            "listener.name.mutual.ssl.keystore.location": home / "keys/server.jks",
            "listener.name.mutual.ssl.keystore.password": STORE,
            "listener.name.mutual.ssl.truststore.location": home / "keys/trust.jks",
            "listener.name.mutual.ssl.truststore.password": STORE,
            "listener.name.mutual.ssl.client.auth": "required",
        } | delegation.SETTINGS | tokens.listener_settings(self.issuer.serve())
        self.server = Standalone(home, self.ports["PLAINTEXT"], settings)
        self.server.serve()

    def log(self) -> str:
        return self.server.log.read_text(encoding="utf-8", errors="replace") if self.server.log.exists() else ""

    def address(self, listener: str) -> str:
        return f"127.0.0.1:{self.ports[listener]}"

    def client(self, listener: str, mechanism: str = "", password: str = SECRET, *, user: str = "al",
               certificate: bool = False) -> dict[str, str]:
        """Settings of librdkafka."""
        settings = {"bootstrap.servers": self.address(listener), "security.protocol": LISTENERS[listener],
                    "ssl.ca.location": str(self.keys.home / "ca.pem")}
        if mechanism:
            settings |= {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}
        if certificate:
            settings |= {"ssl.certificate.location": str(self.keys.home / "client.pem"),
                         "ssl.key.location": str(self.keys.home / "client.key")}
        return settings

    def kcat(self, settings: dict[str, str], *words: str, feed: str = "") -> tuple[int, str]:
        options = [f"-X{key}={value}" for key, value in settings.items()]
        return run("kcat", *options, "-Xmessage.timeout.ms=5000", "-Xlog_level=4", *words, feed=feed)

    def is_let_in(self, what: str, settings: dict[str, str]) -> None:
        text = f"{what}\n" * 2000
        code, said = self.kcat(settings, "-P", "-t", TOPIC, feed=text)
        if code:
            raise HarnessError(f"{what}: failed to produce: {said.strip()[-300:]}")
        code, said = self.kcat(settings, "-C", "-t", TOPIC, "-o", "beginning", "-e", "-q")
        if code or said.count(f"{what}\n") != 2000:
            raise HarnessError(f"{what}: {said.count(what)} of 2000 records were read: {said.strip()[-300:]}")

    def is_kept_out(self, what: str, settings: dict[str, str], because: str) -> None:
        code, said = self.kcat(settings, "-L", "-m", "2")
        if code == 0 or because not in said:
            raise HarnessError(f"{what} was not rejected with {because!r}: {said.strip()[-300:]}")

    def settings(self, listener: str, settings: str) -> Path:
        """A file of client settings, as Kafka's tools and ours take it."""
        config = self.home / "client.properties"
        config.write_text(f"security.protocol={(LISTENERS | TOKEN_LISTENERS)[listener]}\n{settings}\n", encoding="utf-8")
        return config

    def kafka(self, tool: str, listener: str, settings: str, *words: object, feed: str = "") -> tuple[int, str]:
        """One of Kafka's tools, with a file of client settings."""
        config = self.settings(listener, settings)
        option = {"kafka.tools.ConsoleProducer": "--producer.config", "kafka.tools.ConsoleConsumer": "--consumer.config"}
        return run(*java("128m"), tool, "--bootstrap-server", self.address(listener),
                   option.get(tool, "--command-config"), config, *words, feed=feed)

    def set_password(self, password: str) -> None:
        """With Kafka's kafka-configs.sh, as its documentation shows it."""
        configs = ",".join(f"{mechanism}=[iterations=4096,password={password}]" for mechanism in SCRAM)
        code, said = self.kafka("kafka.admin.ConfigCommand", "PLAINTEXT", "", "--alter", "--add-config", configs,
                                "--entity-type", "users", "--entity-name", "al")
        if code or "Completed updating" not in said:
            raise HarnessError(f"kafka-configs.sh failed to set a password: {said.strip()[-400:]}")


def say(text: str) -> None:
    print(f"ok  {text}", flush=True)


def check(secured: Secured) -> None:
    client = secured.client
    secured.is_let_in("plain", client("PLAINTEXT"))
    secured.is_let_in("tls", client("SSL"))
    secured.is_let_in("sasl-plain", client("SASL_PLAINTEXT", "PLAIN"))
    secured.is_let_in("sasl-plain-tls", client("SASL_SSL", "PLAIN"))
    secured.is_let_in("certificate", client("MUTUAL", certificate=True))
    say("librdkafka writes and reads with PEM, PKCS12 and JKS keys, PLAIN, and a client certificate")
    secured.is_kept_out("a wrong password", client("SASL_SSL", "PLAIN", "wrong"), "Invalid username or password")
    secured.is_kept_out("no certificate", client("MUTUAL"), "ertificate")
    secured.is_kept_out("no password yet", client("SASL_SSL", SCRAM[0]), "invalid credentials")
    without = client("SASL_PLAINTEXT", "PLAIN") | {"security.protocol": "PLAINTEXT"}
    # The server hangs up, which librdkafka does not always tell.
    secured.is_kept_out("no authentication", without, "Failed to acquire metadata")
    secured.is_kept_out("no TLS", client("SSL") | {"security.protocol": "PLAINTEXT"}, "transport failure")
    say("clients with a wrong password, no certificate or the wrong protocol are rejected")

    secured.set_password(SECRET)
    for mechanism in SCRAM:
        secured.is_let_in(mechanism, client("SASL_SSL", mechanism))
        secured.is_kept_out("a wrong password", client("SASL_PLAINTEXT", mechanism, "wrong"), "invalid credentials")
    say("SCRAM passwords set by kafka-configs.sh are accepted, and wrong ones are rejected")

    trust = f"ssl.truststore.location={secured.keys.home}/trust.pkcs12\nssl.truststore.password={STORE}"
    scram = login(SCRAM[1]) + trust
    code, said = secured.kafka("kafka.tools.ConsoleProducer", "SASL_SSL", scram, "--topic", TOPIC, feed="from java\n" * 50)
    if code:
        raise HarnessError(f"kafka-console-producer.sh: {said.strip()[-400:]}")
    count = len(LISTENERS) * 2000
    code, said = secured.kafka("kafka.tools.ConsoleConsumer", "SASL_SSL", scram, "--topic", TOPIC, "--from-beginning",
                               "--max-messages", count, "--timeout-ms", 20_000)
    if code or f"Processed a total of {count} messages" not in said:
        raise HarnessError(f"kafka-console-consumer.sh: {said.strip()[-400:]}")
    say("Kafka's console tools write and read with SASL_SSL")

    (python,) = installed('"$python"')
    script = ROOT / "tests/system/interop/clients/kafka_python_secured.py"
    code, said = run(python, script, secured.address("SASL_SSL"), secured.keys.home / "ca.pem", TOPIC, "al", SECRET)
    if code:
        raise HarnessError(f"kafka-python: {said.strip()[-400:]}")
    say(f"kafka-python: {said.strip().splitlines()[-1]}")


def login(mechanism: str, password: str = SECRET, user: str = "al") -> str:
    """Settings of a Java client that authenticates."""
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    jaas = f'org.apache.kafka.common.security.{module} required username="{user}" password="{password}";'
    return f"sasl.mechanism={mechanism}\nsasl.jaas.config={jaas}\n"


class Own:
    """Our own tools and load generator, whose words must not have a secret in them."""

    def __init__(self, secured: Secured) -> None:
        self.secured, keys = secured, secured.keys.home
        java = [f"ssl.truststore.location={keys}/trust.{kind}\n" for kind in ("jks", "pkcs12")]
        self.trusts = [f"{trust}ssl.truststore.password={STORE}\n" for trust in java]
        self.trusts.append(f"ssl.truststore.type=PEM\nssl.truststore.location={keys}/ca.pem\n")
        own = keys / "client-both.pem"
        own.write_text((keys / "client.key").read_text() + (keys / "client.pem").read_text(), encoding="utf-8")
        self.certificate = f"ssl.keystore.type=PEM\nssl.keystore.location={own}\n"

    def __call__(
        self, command: str, listener: str, settings: str, *words: object, host: str = "127.0.0.1", feed: str = ""
    ) -> tuple[int, str]:
        """`command`: the program, its tool or command, and the option for the settings."""
        name, tool, option = command.split()
        address = f"{host}:{self.secured.ports[listener]}"
        config = self.secured.settings(listener, settings)
        code, said = run(program(name), tool, "--bootstrap-server", address, option, config, *words, feed=feed)
        if SECRET in said or STORE in said:
            raise HarnessError(f"{command} reveals a secret")
        return code, said

    def works(self, command: str, listener: str, settings: str, *words: object, expected: str = "", feed: str = "") -> None:
        code, said = self(command, listener, settings, *words, feed=feed)
        if code or expected not in said:
            raise HarnessError(f"{command} on {listener}: {said.strip()[-400:]}")

    def is_refused(self, what: str, listener: str, settings: str, setting: str, host: str = "127.0.0.1") -> None:
        """The setting to change is named, by tools of both kinds and by the load generator."""
        impatient = "default.api.timeout.ms=300\n"
        for command, expected in ((TOPICS, 1), (LOADGEN, 2)):
            code, said = self(command, listener, settings + impatient, *(["--list"] if command == TOPICS else []), host=host)
            errors = [line for line in said.splitlines() if "no effect" not in line]
            if code != expected or not any(setting in line for line in errors):
                raise HarnessError(f"{what}: {command} exited with {code} and does not name {setting}: {said.strip()[-400:]}")


TOPICS = "thalweg topics --command-config"
LOADGEN = "thalweg-loadgen run --command-config"


def check_own(secured: Secured) -> None:
    own = Own(secured)
    jks, pkcs12, pem = own.trusts
    scram = login(SCRAM[1]) + pem
    own.works(TOPICS, "SASL_SSL", login("PLAIN") + jks, "--create", "--topic", "own", "--partitions", 1)
    own.works(TOPICS, "SSL", pkcs12, "--list", expected="own")
    own.works(TOPICS, "MUTUAL", pem + own.certificate, "--list", expected="own")
    own.works(TOPICS, "SASL_PLAINTEXT", login(SCRAM[0]), "--list", expected="own")
    lines = [f"line {number}" for number in range(1000)]
    own.works("thalweg console-producer --producer.config", "SASL_SSL", scram, "--topic", "own", feed="\n".join(lines))
    code, said = own("thalweg console-consumer --consumer.config", "MUTUAL", pem + own.certificate, "--topic", "own",
                     "--partition", 0, "--offset", "earliest", "--max-messages", len(lines))
    if code or said.splitlines()[: len(lines)] != lines:
        raise HarnessError(f"our console consumer does not read what our producer wrote: {said.strip()[-400:]}")
    say("our command-line tools write, read and administer with TLS and SASL")

    result = secured.home / "run.json"
    own.works(LOADGEN, "SASL_SSL", scram, "--create-topics", "--topic", "load", "--consumers", 1, "--warmup", "0s",
              "--duration", "300ms", "--verify", "--json", result, expected="acknowledged records found once")
    told = result.read_text(encoding="utf-8")
    if json.loads(told)["config"]["security_protocol"] != "SASL_SSL" or SECRET in told:
        raise HarnessError("the load generator's JSON lacks the security settings, or reveals a secret")
    say("the load generator measures and verifies with TLS and SASL")

    own.is_refused("a wrong password", "SASL_SSL", login("PLAIN", "wrong") + pem, "sasl.jaas.config")
    own.is_refused("an unknown CA", "SSL", pem.replace("ca.pem", "client.pem"), "ssl.truststore.location")
    # Linux takes it for this host, and no certificate has it.
    own.is_refused("another host's certificate", "SSL", pem, "ssl.endpoint.identification.algorithm", host="0.0.0.0")
    own.is_refused("no certificate", "MUTUAL", pem, "ssl.keystore.location")
    for listener, protocol in (("PLAINTEXT", "SSL"), ("SSL", "PLAINTEXT"), ("SASL_PLAINTEXT", "PLAINTEXT")):
        own.is_refused(f"{protocol} at {listener}", listener, f"{pem}security.protocol={protocol}\n", "security.protocol")
    say("our tools and load generator name the setting that causes a rejection")


def takes_tokens(secured: Secured) -> None:
    """Signed ones from whom the broker knows, and unsecured ones where they are allowed."""
    issuer, other = secured.issuer, Issuer(secured.home / "other-issuer")
    given = tokens.of_clients(issuer, other)
    code, said = run(*tokens.python_clients(secured.address(tokens.SIGNED), TOPIC, given))
    for name, (_, is_right) in given.items():
        for client in ("librdkafka", "kafka-python"):
            if f"{name} {client} {'ok' if is_right else 'refused'}" not in said:
                raise HarnessError(f"{client} with a token that is {name}: {said.strip()[-600:]} ({code})")
    say("librdkafka and kafka-python are accepted with a valid token, and not with an expired, forged or foreign one")

    file, own = secured.home / "token", Own(secured)
    signed, unsecured = tokens.login_with(file), tokens.login_unsecured("write")
    # With its own settings a listener takes no others' tokens.
    cases = [(tokens.SIGNED, signed, issuer.token("PS256"), True),
             (tokens.SIGNED, signed, other.token(), False),
             (tokens.SIGNED, unsecured, "", False), (tokens.UNSECURED, unsecured, "", True),
             (tokens.UNSECURED, tokens.login_unsecured("none"), "", False)]
    for listener, settings, token, is_right in cases:
        file.write_text(token, encoding="utf-8")
        by_java = secured.kafka("kafka.admin.TopicCommand", listener, settings, "--list")
        by_ours = own(TOPICS, listener, settings, "--list")
        for code, said in (by_java, by_ours):
            refused = "{\"status\":\"" in said
            if (code == 0, refused) != (is_right, not is_right) or (is_right and TOPIC not in said):
                raise HarnessError(f"{listener}, {settings}: {said.strip()[-600:]} ({code})")
            if token and token in said + secured.log():
                raise HarnessError("a token appears in the output or the log")
    say("Kafka's tools and ours log in with tokens, and get the reason for a rejection")


def delegates(secured: Secured) -> None:
    """Who has a delegation token works in its owner's name, until it ends."""
    listener, own = "SASL_PLAINTEXT", Own(secured)
    al, bo, eve = (login("PLAIN", user=user) for user in ("al", "bo", "eve"))
    token = delegation.check(secured.kafka, listener, al, bo, eve, SCRAM[0])
    for is_there in (True, False):
        for mechanism in SCRAM:
            settings = delegation.login_with(token, mechanism)
            for code, said in (secured.kafka("kafka.admin.TopicCommand", listener, settings, "--list"),
                               own(TOPICS, listener, settings, "--list")):
                if (code == 0, TOPIC in said) != (is_there, is_there) or token[1] in said + secured.log():
                    raise HarnessError(f"a login with a delegation token: {said.strip()[-400:]} ({code})")
        if is_there:
            withdraw_in_use(secured, listener, delegation.login_with(token, SCRAM[0]),
                            lambda: delegation.expire(secured.kafka, listener, al, token))
    say("a delegation token of kafka-delegation-tokens.sh authenticates Kafka's tools and ours, and its sessions end with it")


def ends_the_sessions_of_a_deleted_user(secured: Secured) -> None:
    def alter(*words: str) -> None:
        address = secured.address("PLAINTEXT")
        code, said = run(program("thalweg"), "configs", "--bootstrap-server", address, "--alter", "--user", "al", *words)
        if code:
            raise HarnessError(f"the user could not be altered: {said.strip()[-400:]}")

    alter("--add-config", f"{SCRAM[0]}=[password={SECRET}]")
    withdraw_in_use(secured, "SASL_PLAINTEXT", login(SCRAM[0]), lambda: alter("--delete-config", SCRAM[0]))
    say("the sessions of a user end when it is deleted")


def withdraw_in_use(secured: Secured, listener: str, settings: str, withdraw: Callable[[], object]) -> None:
    """Withdraws a secret while a consumer that has logged in with it keeps fetching."""
    config = secured.settings(listener, settings)
    command = [program("thalweg"), "console-consumer", "--bootstrap-server", secured.address(listener), "--consumer.config",
               str(config), "--topic", TOPIC, "--from-beginning", "--timeout-ms", "120000"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as consumer:
        try:
            if not (consumer.stdout and consumer.stdout.readline()):
                raise HarnessError("a consumer that has logged in read no record")
            threading.Thread(target=consumer.stdout.read, daemon=True).start()
            withdraw()
            eventually("the broker ends the consumer's session", lambda: consumer.poll() is not None)
            if consumer.returncode == 0 or "the SASL session expired" not in secured.log():
                raise HarnessError(f"the consumer has ended with code {consumer.returncode}, and not with its session")
        finally:
            consumer.kill()


def obeys_acls(secured: Secured) -> None:
    """One user may write and read one topic, and does not see others; another may do nothing."""
    ours, group, principal = "guarded", "readers", "User:bo"
    calls: list[tuple[str, ...]] = [
        ("--add", "--allow-principal", principal, "--producer", "--consumer", "--topic", ours, "--group", group),
        ("--list", "--principal", principal)]
    for call in calls:
        code, said = secured.kafka("kafka.admin.AclCommand", "PLAINTEXT", "", *call)
        if code or "operation=WRITE, permissionType=ALLOW" not in said or f"name={group}" not in said:
            raise HarnessError(f"kafka-acls.sh {call[0]}: {said.strip()[-400:]}")
    own = (program("thalweg"), "acls", "--bootstrap-server", secured.address("PLAINTEXT"))
    entries = lambda text: sorted(line.strip() for line in text.splitlines() if "principal=" in line or "name=" in line)  # noqa: E731
    _, listed = run(*own, "--list", "--principal", principal)
    if entries(listed) != entries(said):
        raise HarnessError(f"our tool does not list the same ACLs as kafka-acls.sh: {listed.strip()[-400:]}")
    other = ("--allow-principal", "User:cy", "--operation", "Read", "--topic", "other", "--resource-pattern-type", "prefixed")
    for action, is_there in ((("--add",), True), (("--remove", "--force"), False)):
        code, said = run(*own, *action, *other)
        if code or ("Current ACLs" in said and "User:cy" in said) != is_there:
            raise HarnessError(f"our tool, {action[0]}: {said.strip()[-400:]}")
    write, read = ("-P", "-t", ours), ("-G", group, ours, "-Xauto.offset.reset=earliest", "-c", "3", "-q")
    # Who, what, input, whether it goes well, and what is said.
    cases: list[tuple[str, tuple[str, ...], str, bool, str]] = [
        ("bo", write, "one\ntwo\nthree\n", True, ""),
        ("bo", read, "", True, "one\ntwo\nthree\n"),
        ("bo", ("-L",), "", True, f'topic "{ours}"'),
        ("bo", ("-P", "-t", TOPIC), "one\n", False, "opic authorization failed"),
        ("eve", write, "one\n", False, "opic authorization failed"),
        ("eve", read, "", False, "roup authorization failed"),
        ("eve", ("-L",), "", True, " 0 topics:")]
    for user, words, feed, goes_well, told in cases:
        code, said = secured.kcat(secured.client("SASL_PLAINTEXT", "PLAIN", user=user), *words, feed=feed)
        sees_others = "-L" in words and f'"{TOPIC}"' in said
        if (code == 0) != goes_well or told not in said or sees_others:
            raise HarnessError(f"{user}: kcat {' '.join(words)} exited with {code}: {said.strip()[-400:]}")
    config = secured.settings("SASL_PLAINTEXT", login("PLAIN", user="bo"))
    code, said = run(program("thalweg"), "console-producer", "--bootstrap-server", secured.address("SASL_PLAINTEXT"),
                     "--producer.config", config, "--topic", ours, feed="four\n")
    if code or "User:bo is Denied Operation = DescribeConfigs" in secured.log():
        raise HarnessError(f"our producer needs or tries more than a producer's ACLs allow: {said.strip()[-400:]}")
    say("users can do what kafka-acls.sh grants them, see no other topics, and get authorization errors otherwise")


def replaces_certificates(secured: Secured) -> None:
    """A new certificate is shown to the next client, without a restart."""
    secured.keys.sign("server", "renewed")
    both = (secured.keys.home / "server.key").read_text() + (secured.keys.home / "server.pem").read_text()
    (secured.keys.home / "server-both.pem").write_text(both, encoding="utf-8")
    began = time.monotonic()
    while "renewed" not in run("openssl", "s_client", "-connect", secured.address("SSL"))[1]:
        if time.monotonic() - began > NEW_CERTIFICATE_DEADLINE_S:
            raise HarnessError("a new certificate is not presented to clients")
        time.sleep(0.5)
    say(f"a new certificate is in use {time.monotonic() - began:.0f} s after its file changed")


def keeps_secrets(secured: Secured) -> None:
    code, said = run(program("thalweg"), "configs", "--bootstrap-server", secured.address("PLAINTEXT"), "--describe", "--all",
                     "--entity-type", "brokers", "--entity-name", "0")
    for place, text in (("the log", secured.log()), ("the description of the broker", said)):
        if SECRET in text or STORE in text:
            raise HarnessError(f"{place} reveals a secret")
    if code or "ssl.keystore.password" not in said:
        raise HarnessError(f"failed to describe the broker: {said.strip()[-300:]}")
    say("no secret is in the log or in the broker's description")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep data and logs")
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="thalweg-secured."))
    secured = None
    try:
        secured = Secured(home)
        check(secured)
        check_own(secured)
        configuration.check(home / "configuration", secured.keys.home)
        say("placeholders, JAAS files and cipher suites are applied; a controller's listener is closed")
        takes_tokens(secured)
        delegates(secured)
        obeys_acls(secured)
        replaces_certificates(secured)
        keeps_secrets(secured)
        ends_the_sessions_of_a_deleted_user(secured)
        revocation.check(home / "revocation")
        say("a new password ends the old one's sessions, tokens end with their owner, and the super user is never locked out")
        certificates.check(home / "certificates")
        say("only a CA signs; version 1 and P-521 work; mapping rules do not apply to SASL logins")
        resumption.check(home / "resumption")
        say("a listener that asks for client certificates resumes no TLS session")
        reconfiguration.check(home / "reconfiguration", say)
        return 0
    except (HarnessError, subprocess.TimeoutExpired, OSError) as error:
        print(f"secured: {error}", file=sys.stderr)
        options.keep = True
        return 1
    finally:
        if secured:
            secured.server.discard()
        if options.keep:
            print(f"data and logs are in {home}")
        else:
            shutil.rmtree(home)


if __name__ == "__main__":
    sys.exit(main())
