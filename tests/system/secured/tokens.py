"""SASL/OAUTHBEARER: clients with valid and invalid tokens, both signed and unsecured."""

from pathlib import Path

from system.harness.node import installed
from system.secured.issuer import EXPECTED_CLAIMS, Issuer

PACKAGE = "org.apache.kafka.common.security.oauthbearer"
MODULE = f"{PACKAGE}.OAuthBearerLoginModule required"
SIGNED, UNSECURED = "TOKEN", "UNSECURED"
UNSECURED_HANDLER = f"{PACKAGE}.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"


def listener_settings(keys: str) -> dict[str, object]:
    """Of the broker, for one listener of either kind."""
    signed, unsecured = (f"listener.name.{name.lower()}" for name in (SIGNED, UNSECURED))
    return {
        f"{signed}.sasl.enabled.mechanisms": "OAUTHBEARER",
        f"{signed}.oauthbearer.sasl.server.callback.handler.class": f"{PACKAGE}.secured.OAuthBearerValidatorCallbackHandler",
        f"{signed}.oauthbearer.sasl.jaas.config": f"{MODULE};",
        "sasl.oauthbearer.jwks.endpoint.url": keys,
        **EXPECTED_CLAIMS,
        f"{unsecured}.sasl.enabled.mechanisms": "OAUTHBEARER",
        f"{unsecured}.oauthbearer.sasl.server.callback.handler.class": UNSECURED_HANDLER,
        f"{unsecured}.oauthbearer.sasl.jaas.config": f'{MODULE} unsecuredValidatorRequiredScope="write";',
    }


def login_with(token: Path) -> str:
    """Settings of a Java client, and of our tools, that reads its token from a file."""
    return (f"sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={MODULE};\n"
            f"sasl.login.callback.handler.class={PACKAGE}.secured.OAuthBearerLoginCallbackHandler\n"
            f"sasl.oauthbearer.token.endpoint.url=file://{token}\n")


def login_unsecured(scope: str) -> str:
    return (f"sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={MODULE} "
            f'unsecuredLoginStringClaim_sub="al" unsecuredLoginListClaim_scope="|read|{scope}";\n')


def of_clients(issuer: Issuer, other: Issuer) -> dict[str, tuple[str, bool]]:
    """Tokens for the Python clients, and whether they are right."""
    return {"right": (issuer.token("ES256"), True),
            "expired": (issuer.token(iat=1, lifetime_s=-60), False),
            "forged": (other.token(), False),
            "foreign": (issuer.token(iss="https://login.example/other-tenant"), False),
            "misdirected": (issuer.token(aud="web"), False)}


def python_clients(address: str, topic: str, tokens: dict[str, tuple[str, bool]]) -> list[object]:
    """The command that tries them."""
    (python,) = installed('"$python"')
    script = Path(__file__).resolve().parent.parent / "interop/clients/bearer.py"
    return [python, script, address, topic, *(f"{name}={token}" for name, (token, _) in tokens.items())]
