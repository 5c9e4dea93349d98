# Tries `write`, and then replaces it, so that all records are a month old.
write trial 1
kafka-topics.sh --bootstrap-server localhost:9092 --delete --topic trial
write() { python3 -B -m system.backup.month_old localhost:9092 "$@"; }
