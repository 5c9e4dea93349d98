"""Where Thalweg deliberately responds otherwise than Kafka 4.4.0. An entry that no longer matches fails its sequence."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Difference:
    sequences: tuple[str, ...]
    # A regular expression for Kafka's transcript, and its replacement.
    kafka: str
    thalweg: str
    reason: str
    # Depending on its timing, Kafka may respond as Thalweg does.
    is_race: bool = False


DIFFERENCES: list[Difference] = [
    Difference(("queue.waiting_fetch_gets_new_and_released_records",), "after MaxWaitMs", "before MaxWaitMs",
               "Released records end a waiting fetch at once. Here Kafka lets it wait until its timeout.", is_race=True),
    Difference(("queue.deleted_records_are_skipped",), r"\[\(2, 7, 1\)\]", "[(4, 7, 1)]",
               "Deleted records are not delivered. Kafka delivers the whole batch that holds the log start offset."),
    Difference(("offsets.fetch_checks_member_and_epoch",), "UNKNOWN_SERVER_ERROR", "UNKNOWN_MEMBER_ID",
               "Kafka fails with an internal error on an epoch without a member id."),
    Difference(("share.offsets_and_lag",), r"\{ErrorCode=UNKNOWN_SERVER_ERROR .*\}",
               "{Topics=[{TopicName=t TopicId=#t Partitions=[{StartOffset=-1}]}]}",
               "An empty group id is a group without offsets. Kafka fails with an internal error."),
    Difference(("share.find_the_share_coordinator",), "ErrorCode=INVALID_REQUEST",
               'ErrorCode=INVALID_REQUEST ErrorMessage="Unknown coordinator type, or invalid share partition key '
               '(expected group:topicId:partition)."', "The error names the expected form of the key."),
    Difference(("acls.share_group_administration",), r"TopicId=#t (Partitions=\[\{ErrorCode=TOPIC_AUTHORIZATION_FAILED)", r"\1",
               "A client without a right to the topic does not learn its id."),
    Difference(("versions.update_features",), "Local controller 0", "This broker", "There is no KRaft controller."),
]
