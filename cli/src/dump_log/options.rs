//! The options of `kafka-dump-log.sh`.

use crate::options::{HELP, Opt, Spec, VERSION, flag, integer, text};

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: false };

const DECODER: &str = "kafka.serializer.StringDecoder";

const OPTIONS: &[Opt] = &[
    text("files", "file1, file2, ...", "REQUIRED: the files to dump, separated by commas."),
    flag("print-data-log", "Print the contents of records. Implied by every decoder option."),
    flag("deep-iteration", "Print records as well as batches. Implied by --print-data-log."),
    flag("verify-index-only", "Verify indexes against the log and print only mismatches."),
    flag("index-sanity-check", "Run only the index sanity check that a broker runs at startup."),
    integer("max-message-size", "size", "The size of the largest batch in bytes, for verifying an index.")
        .or("5242880"),
    integer("max-bytes", "size", "Print only the batches within this many bytes from the start of each log file."),
    text(
        "value-decoder-class",
        "",
        "StringDecoder, LongDecoder, IntegerDecoder or DefaultDecoder of kafka.serializer or org.apache.kafka.tools.api.",
    )
    .optional()
    .or(DECODER),
    text("key-decoder-class", "", "The decoder for keys; takes the same classes as the decoder for values.")
        .optional()
        .or(DECODER),
    flag("offsets-decoder", "Decode the records as __consumer_offsets records."),
    flag("transaction-log-decoder", "Decode the records as __transaction_state records."),
    flag("cluster-metadata-decoder", "Decode the records as __cluster_metadata records."),
    flag("share-group-state-decoder", "Decode the records as __share_group_state records."),
    flag("skip-record-metadata", "Print only the key and value of each record."),
    HELP,
    VERSION,
];
