"""Writes month-old records for the test of docs/backup.md, which the console producer cannot do.

    python3 -m system.backup.month_old BOOTSTRAP TOPIC COUNT
"""

import sys

from system.backup.search import client

if __name__ == "__main__":
    bootstrap, topic, count = sys.argv[1:]
    with client.connect(bootstrap) as connection:
        client.produce(connection, topic, 0, [(b"", b"%d" % (number + 1)) for number in range(int(count))])
