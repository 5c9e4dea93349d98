# shellcheck shell=bash disable=SC2034
# Where downloads are cached, among them the jars of Kafka and ZooKeeper. Sourced, never run; the .tar.gz package includes it.
#
# A path contains the digest of the files that it was built from, so a changed pin gives a new path.

client_cache=${THALWEG_CACHE:-$HOME/.cache/thalweg}
kafka_pom=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)/pom.xml
kafka_versions=(3.2.0 4.1.0)

# digest FILE...: a short name for the content of these files
digest() { cat "$@" | sha256sum | cut -c1-12; }

# kafka_pom_of VERSION: the list of a release's jars. Of Kafka 4, only the clients' release needs Connect.
kafka_pom_of() { if [[ $1 = 4.* && $1 != 4.1.0 ]]; then echo "${kafka_pom%.xml}-broker.xml"; else echo "$kafka_pom"; fi; }

# kafka_jars VERSION: the directory with the jars of one Kafka release
kafka_jars() { echo "$client_cache/kafka-$1-$(digest "$(kafka_pom_of "$1")")"; }
