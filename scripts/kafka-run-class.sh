#!/usr/bin/env bash
# Runs one of Kafka's tools by the name of its Java class, in any release's package: kafka-run-class.sh CLASS [OPTION...].
# There is no JVM, so no other class can be run.
set -euo pipefail

tool_of() { # CLASS
  [[ $1 =~ ^(kafka\.(admin|tools)|org\.apache\.kafka\.tools(\.consumer|\.consumer\.group|\.reassign)?)\.([A-Za-z]+)$ ]] || return 1
  case ${BASH_REMATCH[4]} in
    AclCommand) echo acls ;;
    BrokerApiVersionsCommand) echo broker-api-versions ;;
    ClusterTool) echo cluster ;;
    ConfigCommand) echo configs ;;
    ConsoleConsumer) echo console-consumer ;;
    ConsoleProducer) echo console-producer ;;
    ConsoleShareConsumer) echo console-share-consumer ;;
    ConsumerGroupCommand) echo consumer-groups ;;
    ConsumerPerformance) echo consumer-perf-test ;;
    DelegationTokenCommand) echo delegation-tokens ;;
    DeleteRecordsCommand) echo delete-records ;;
    DumpLogSegments) echo dump-log ;;
    FeatureCommand) echo features ;;
    GetOffsetShell) echo get-offsets ;;
    GroupsCommand) echo groups ;;
    LeaderElectionCommand) echo leader-election ;;
    LogDirsCommand) echo log-dirs ;;
    MetadataQuorumCommand) echo metadata-quorum ;;
    ProducerPerformance) echo producer-perf-test ;;
    ReassignPartitionsCommand) echo reassign-partitions ;;
    ShareGroupCommand) echo share-groups ;;
    StorageTool) echo storage ;;
    TopicCommand) echo topics ;;
    TransactionsCommand) echo transactions ;;
    VerifiableConsumer) echo verifiable-consumer ;;
    VerifiableProducer) echo verifiable-producer ;;
    *) return 1 ;;
  esac
}

if [[ ${1:--} == -* ]]; then
  echo "USAGE: ${0##*/} CLASS [OPTION...]. There is no JVM, so remove any options before the class." >&2
  exit 1
fi
if ! tool=$(tool_of "$1"); then
  echo "Error: Could not find or load main class $1. Thalweg has no JVM, and runs only the classes of the tools that \`thalweg help\` lists." >&2
  echo "Start a broker with kafka-server-start.sh or thalweg-server, and run other classes with Apache Kafka's kafka-run-class.sh." >&2
  exit 1
fi
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" "$tool" "${@:2}"
