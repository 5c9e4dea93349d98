"""Configures a connector as soon as its Connect worker is up: connector.py PORT NAME KEY=VALUE..."""

import json
import sys
import time
import urllib.error
import urllib.request

DEADLINE_S = 60
# A worker that starts knows neither the path nor, later, who leads its group.
RETRIED = {404, 409, 500, 503}


def put(port: str, name: str, settings: dict[str, str]) -> None:
    request = urllib.request.Request(f"http://127.0.0.1:{port}/connectors/{name}/config", json.dumps(settings).encode(),
                                     {"Content-Type": "application/json"}, method="PUT")
    end = time.monotonic() + DEADLINE_S
    while True:
        try:
            with urllib.request.urlopen(request, timeout=DEADLINE_S):
                return
        except urllib.error.HTTPError as error:
            if error.code not in RETRIED or time.monotonic() > end:
                sys.exit(f"the worker rejected the connector: {error.code} {error.read().decode()}")
        except urllib.error.URLError as error:
            if time.monotonic() > end:
                sys.exit(f"no worker at port {port} in {DEADLINE_S} s: {error.reason}")
        time.sleep(0.2)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    put(sys.argv[1], sys.argv[2], dict(pair.split("=", 1) for pair in sys.argv[3:]))
