"""Delegation tokens, with Kafka's tool: one user creates a token, and other clients authenticate with it."""

import re
from collections.abc import Callable

from system.harness.broker import HarnessError

SETTINGS: dict[str, object] = {"delegation.token.secret.key": "secret-of-tokens"}
TOOL = "kafka.admin.DelegationTokenCommand"

Tool = Callable[..., tuple[int, str]]


def login_with(token: tuple[str, str], mechanism: str) -> str:
    """Settings of a client that has a token: its id and its secret."""
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return (f"sasl.mechanism={mechanism}\n"
            f'sasl.jaas.config={module} required tokenauth="true" username="{token[0]}" password="{token[1]}";\n')


def create(kafka: Tool, listener: str, owner: str, renewer: str) -> tuple[str, str]:
    """Id and secret of a new token."""
    _, said = kafka(TOOL, listener, owner, "--create", "--max-life-time-period", -1, "--renewer-principal", f"User:{renewer}")
    found = re.search(r"^(\S{22}) (\S{88}) ", said, re.MULTILINE)
    if not found:
        raise HarnessError(f"failed to create a delegation token: {said.strip()[-600:]}")
    return found[1], found[2]


def check(kafka: Tool, listener: str, owner: str, renewer: str, other: str, mechanism: str) -> tuple[str, str]:
    """Creates one with the login `owner`, and says what the others may do with it. Returns it."""
    token = create(kafka, listener, owner, "bo")
    renew = ("--renew", "--renew-time-period", -1, "--hmac", token[1])
    cases: list[tuple[str, tuple[object, ...], str]] = [
        (owner, ("--describe", "--owner-principal", "User:al"), token[0]),
        (other, ("--describe",), "Total number of tokens : 0"),
        (renewer, renew, "Completed renew operation"),
        (other, renew, "DelegationTokenOwnerMismatchException"),
        (login_with(token, mechanism), ("--create", "--max-life-time-period", -1), "UnsupportedByAuthenticationException"),
    ]
    for login, words, expected in cases:
        _, said = kafka(TOOL, listener, login, *words)
        if expected not in said:
            raise HarnessError(f"kafka-delegation-tokens.sh {words[0]} did not print {expected!r}: {said.strip()[-600:]}")
    return token


def expire(kafka: Tool, listener: str, owner: str, token: tuple[str, str]) -> None:
    _, said = kafka(TOOL, listener, owner, "--expire", "--expiry-time-period", -1, "--hmac", token[1])
    if "Completed expire operation" not in said:
        raise HarnessError(f"failed to expire a delegation token: {said.strip()[-600:]}")
