"""Limits before authentication, and the protection of credentials."""

import contextlib
import http.client
import stat
import struct

from system.harness import wire
from system.harness.expectation import expect
from system.harness.wire import frame
from system.limits.client import PASSWORD, SASL_AUTHENTICATE, SASL_HANDSHAKE, TIMEOUT_S, Broker, authenticate

LOGIN_BYTES_MAX = 512 << 10
SASL_AUTHENTICATION_FAILED, TOPIC_AUTHORIZATION_FAILED = 58, 29
CREATE_ACLS, INCREMENTAL_ALTER_CONFIGS = 30, 44


def a_large_message_before_the_login_is_refused_by_its_size(broker: Broker) -> None:
    for handshake in (None, 0, 1):
        with broker.connect() as connection:
            if handshake is not None:
                connection.ask(SASL_HANDSHAKE, handshake, wire.string("SCRAM-SHA-256"))
            connection.send_bytes(struct.pack(">i", LOGIN_BYTES_MAX + 1))
            expect(connection.closed_within(5), "the broker waits for a message of more than 512 KiB")
    with broker.connect() as connection:
        expect(authenticate(connection, "admin", "x" * 500_000) == SASL_AUTHENTICATION_FAILED, "a message of 500 KB was not read")


def a_large_request_may_follow_the_login_at_once(broker: Broker) -> None:
    with broker.connect() as connection:
        connection.send_bytes(frame(SASL_HANDSHAKE, 1, wire.string("PLAIN"))
                              + frame(SASL_AUTHENTICATE, 1, wire.sized(f"\0admin\0{PASSWORD}".encode()))
                              + frame(wire.API_VERSIONS, 0, bytes(2 * LOGIN_BYTES_MAX)))
        expect([connection.receive()[1].i16() for _ in range(3)] == [0, 0, 0], "the requests after the login failed")


def few_requests_are_answered_before_the_login(broker: Broker) -> None:
    answered = 0
    with broker.connect() as connection, contextlib.suppress(wire.Closed):
        while answered < 100:
            connection.ask(wire.API_VERSIONS, 0, b"")
            answered += 1
    expect(2 <= answered <= 10, f"{answered} requests got a response before the login")
    with broker.connect() as connection:
        connection.send(SASL_AUTHENTICATE, 1, wire.sized(b""))
        expect(connection.closed_within(5), "SaslAuthenticate got a response without a handshake")


def refused_connections_are_logged_at_a_bounded_rate(broker: Broker) -> None:
    def limit_addresses(connection: wire.Connection, operation: int, value: str) -> None:
        setting = wire.string("max.connections.per.ip") + bytes([operation]) + wire.string(value)
        resource = b"\4" + wire.string("") + wire.array([setting])
        answer = connection.ask(INCREMENTAL_ALTER_CONFIGS, 0, wire.array([resource]) + b"\0")
        expect(answer.data[12:14] == bytes(2), f"failed to alter max.connections.per.ip: {answer.data!r}")

    with broker.log_in() as admin:
        limit_addresses(admin, 0, "1")
        for _ in range(30):
            with broker.connect() as connection:
                expect(connection.closed_within(5), "a connection beyond the limit was not closed")
        limit_addresses(admin, 1, "")
    lines = broker.log().count(" event=connection_refused\n")
    expect(1 <= lines <= 3, f"{lines} lines for 30 refused connections")


def unfinished_logins_keep_nobody_out(broker: Broker) -> None:
    with contextlib.ExitStack() as held:
        for _ in range(600):
            connection = held.enter_context(broker.connect())
            connection.socket.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                connection.socket.send(struct.pack(">i", LOGIN_BYTES_MAX) + bytes(LOGIN_BYTES_MAX - 1))
        for _ in range(4):
            with broker.log_in() as connection:
                connection.socket.settimeout(8)
                connection.ask(wire.API_VERSIONS, 0, bytes(2 * LOGIN_BYTES_MAX))


def failed_logins_are_logged_at_a_bounded_rate(broker: Broker) -> None:
    for number in range(60):
        with broker.connect() as connection:
            authenticate(connection, f"guess-{number}\n[forged", "a-wrong-password")
    log = broker.log()
    lines = [line for line in log.splitlines() if "guess-" in line]
    expect(1 <= len(lines) <= 40, f"{len(lines)} lines for 60 failures")
    expect(all(word in lines[0] for word in ("guess-0", "PLAIN", "127.0.0.1")), f"no user, mechanism or address: {lines[0]}")
    expect("\n[forged" not in log and "a-wrong-password" not in log, "a client forged a log line, or its password was logged")


def files_with_credentials_are_private(broker: Broker) -> None:
    data = broker.server.directory
    files = [*data.glob("thalweg-journal.*"), *data.glob("__cluster_metadata-0"), *data.glob("__cluster_metadata-0/*")]
    expect(len(files) >= 3, f"found only {files}")
    shared = [file.name for file in files if file.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO)]
    expect(not shared, f"other users can read {shared}")


def the_page_on_loopback_refuses_another_host(broker: Broker) -> None:
    for host, status in (("localhost", 200), ("rebound.example", 403)):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", broker.metrics_port, timeout=TIMEOUT_S)) as page:
            page.request("GET", "/status.json", headers={"Host": host})
            expect(page.getresponse().status == status, f"Host: {host} did not get status {status}")


def deleting_by_id_takes_the_right_to_describe(broker: Broker) -> None:
    delete, describe, deny, allow = 6, 8, 2, 3
    with broker.log_in() as admin, broker.log_in("nobody") as nobody:
        wire.create_topic(admin, "hidden")
        acl = b"\2" + wire.string("hidden") + b"\3" + wire.string("User:nobody") + wire.string("*")
        admin.ask(CREATE_ACLS, 1, wire.array([acl + bytes([delete, allow]), acl + bytes([describe, deny])]))
        described = admin.ask(wire.METADATA, 10, b"\2" + bytes(16) + b"\7hidden" + bytes(5), flexible=True).data
        topic_id = described.partition(b"hidden")[2][:16]
        answer = nobody.ask(wire.DELETE_TOPICS, 6, b"\2\0" + topic_id + bytes(6), flexible=True).data
        expect(answer.partition(topic_id)[2][:2] == struct.pack(">h", TOPIC_AUTHORIZATION_FAILED), "the deletion was allowed")


CHECKS = (refused_connections_are_logged_at_a_bounded_rate,
          a_large_message_before_the_login_is_refused_by_its_size, a_large_request_may_follow_the_login_at_once,
          few_requests_are_answered_before_the_login, failed_logins_are_logged_at_a_bounded_rate,
          unfinished_logins_keep_nobody_out, files_with_credentials_are_private, the_page_on_loopback_refuses_another_host,
          deleting_by_id_takes_the_right_to_describe)
