"""A self-signed certificate for localhost, which broker and client both present and trust."""

import functools
import subprocess
from pathlib import Path

from container import new_directory

PASSWORD = "store-password"


@functools.cache
def secrets() -> Path:
    """A directory with keystore.p12, truststore.jks, the file `password`, and both PEM files for kcat."""
    directory = new_directory()
    script = f"""
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout key.pem -out certificate.pem \
          -subj /CN=localhost -addext subjectAltName=DNS:localhost,DNS:broker -addext basicConstraints=critical,CA:FALSE
        openssl pkcs12 -export -inkey key.pem -in certificate.pem -out keystore.p12 -passout pass:{PASSWORD}
        keytool -importcert -noprompt -file certificate.pem -keystore truststore.jks -storetype JKS -storepass {PASSWORD}
        echo {PASSWORD} >password
        chmod 644 *
    """
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True)
    return directory


def client_options(protocol: str = "SSL") -> list[str]:
    certificate, key = secrets() / "certificate.pem", secrets() / "key.pem"
    return [f"-Xsecurity.protocol={protocol}", f"-Xssl.ca.location={certificate}", f"-Xssl.certificate.location={certificate}",
            f"-Xssl.key.location={key}"]
