//! The keys of Aiven's tiered storage plugin and of Kafka's list of remote segments, named with their default prefixes.
//!
//! They are not among the broker keys: their prefixes can be changed, they are validated only if tiered storage is enabled, and
//! DescribeConfigs hides all their values, as Kafka does.

use crate::bounds::CHUNK_BYTES_MAX;
use crate::keys::key::{Check, Key, Kind};
use crate::keys::tiered_keys::INTER_BROKER;
use crate::keys::unsupported_keys::{METRICS, THREADS};

/// The default of `remote.log.storage.manager.impl.prefix`.
pub(crate) const STORE_PREFIX: &str = "rsm.config.";
/// The default of `remote.log.metadata.manager.impl.prefix`.
pub(crate) const LIST_PREFIX: &str = "rlmm.config.";

/// S3's storage classes, without the archives, whose objects cannot be read until they are restored.
const STORAGE_CLASSES: &[&str] = &[
    "STANDARD",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER_IR",
    "REDUCED_REDUNDANCY",
    "OUTPOSTS",
    "SNOW",
    "FSX_OPENZFS",
    "FSX_ONTAP",
];

const CACHES: &str =
    "No effect: manifests and indexes share one cache (remote.log.index.file.cache.total.size.bytes).";
const WAITS: &str = "No effect: a read waits for remote.fetch.max.wait.ms, and its download continues.";
const RETRIES: &str = "No effect: the broker keeps trying to load __remote_log_metadata.";
const ICEBERG: &str = "No effect: the Iceberg format is not supported.";

/// The keys, sorted by name. In a name, `ID` stands for the id of a key pair, and a final `*` for anything.
#[rustfmt::skip]
pub(crate) static PLUGIN_KEYS: &[Key] = &[
    Key::new("rlmm.config.remote.log.metadata.admin.*", Kind::Password, None, INTER_BROKER),
    Key::new("rlmm.config.remote.log.metadata.common.client.*", Kind::Password, None, INTER_BROKER),
    Key::new("rlmm.config.remote.log.metadata.consume.wait.ms", Kind::Long, None, RETRIES),
    Key::new("rlmm.config.remote.log.metadata.consumer.*", Kind::Password, None, INTER_BROKER),
    Key::new("rlmm.config.remote.log.metadata.initialization.*", Kind::Long, None, RETRIES),
    Key::new("rlmm.config.remote.log.metadata.producer.*", Kind::Password, None, INTER_BROKER),
    Key::new("rlmm.config.remote.log.metadata.topic.min.isr", Kind::Short, Some("2"), "The min.insync.replicas with which __remote_log_metadata is created; at most its replication factor.").check(Check::Min(1)),
    Key::new("rlmm.config.remote.log.metadata.topic.num.partitions", Kind::Int, Some("50"), "The number of partitions with which __remote_log_metadata is created. It cannot change later.").check(Check::Min(1)),
    Key::new("rlmm.config.remote.log.metadata.topic.replication.factor", Kind::Short, Some("3"), "The replication factor with which __remote_log_metadata is created. If unset with etcd or ZooKeeper, at most the number of brokers. A standalone broker always uses 1.").check(Check::Min(1)),
    Key::new("rlmm.config.remote.log.metadata.topic.retention.ms", Kind::Long, Some("-1"), "The retention.ms with which __remote_log_metadata is created. Only Kafka brokers and older versions apply it, and they lose a remote segment whose records there have expired.").check(Check::Min(-1)),
    Key::new("rsm.config.chunk.size", Kind::Int, Some("4194304"), "The unit in which new segments are compressed, encrypted, downloaded and cached.").check(Check::Range(1, 1_073_741_823)).lowered_to(CHUNK_BYTES_MAX),
    Key::new("rsm.config.compression.enabled", Kind::Boolean, Some("false"), "Whether the chunks of new segments are compressed with zstd."),
    Key::new("rsm.config.compression.heuristic.enabled", Kind::Boolean, Some("false"), "With compression: whether a segment whose first batch is already compressed is stored as it is."),
    Key::new("rsm.config.custom.metadata.fields.include", Kind::List, Some(""), "What the list records about each new segment. With the prefix or the key, a segment is still found after rsm.config.key.prefix has changed.").check(Check::EachOneOf(&["REMOTE_SIZE", "OBJECT_PREFIX", "OBJECT_KEY"])),
    Key::new("rsm.config.encryption.enabled", Kind::Boolean, Some("false"), "Whether new segments are encrypted with AES-256-GCM. Encrypted segments can be read only while this is true."),
    Key::new("rsm.config.encryption.key.pair.id", Kind::String, None, "The RSA key pair that wraps the data keys of new segments."),
    Key::new("rsm.config.encryption.key.pairs", Kind::List, None, "The ids of all key pairs. Keep an old one for as long as segments use it."),
    Key::new("rsm.config.encryption.key.pairs.ID.private.key.file", Kind::String, None, "The PEM file with the private key of a pair."),
    Key::new("rsm.config.encryption.key.pairs.ID.public.key.file", Kind::String, None, "The PEM file with the public key of a pair."),
    Key::new("rsm.config.fetch.chunk.cache.class", Kind::Class, None, "Optional: the plugin's MemoryChunkCache or DiskChunkCache. Chunks are always cached in memory; the size of a disk cache is replaced by the default."),
    Key::new("rsm.config.fetch.chunk.cache.get.timeout.ms", Kind::Long, None, WAITS),
    Key::new("rsm.config.fetch.chunk.cache.path", Kind::String, None, "No effect: chunks are cached in memory."),
    Key::new("rsm.config.fetch.chunk.cache.prefetch.max.size", Kind::Int, Some("33554432"), "How many bytes are read ahead of a consumer, also across segments; at most 3/8 of the cache. 0 disables read-ahead.").check(Check::Min(0)),
    Key::new("rsm.config.fetch.chunk.cache.retention.ms", Kind::Long, Some("600000"), "How long an unused chunk stays cached. -1 disables the limit.").check(Check::Min(-1)),
    Key::new("rsm.config.fetch.chunk.cache.size", Kind::Long, Some("134217728"), "Memory for chunks, in total for all shards. The cache is always bounded, so -1 stands for the default.").check(Check::Min(-1)),
    Key::new("rsm.config.fetch.chunk.cache.thread.pool.size", Kind::Int, None, THREADS),
    Key::new("rsm.config.fetch.indexes.cache.*", Kind::Long, None, CACHES),
    Key::new("rsm.config.fetch.manifest.cache.*", Kind::Long, None, CACHES),
    Key::new("rsm.config.iceberg.*", Kind::Password, None, ICEBERG),
    Key::new("rsm.config.key.prefix", Kind::String, Some(""), "The start of every object's key. No slash is added."),
    Key::new("rsm.config.key.prefix.mask", Kind::Boolean, None, "No effect: a message about an object names its whole key."),
    Key::new("rsm.config.metrics.*", Kind::String, None, METRICS),
    Key::new("rsm.config.segment.format", Kind::String, Some("kafka"), "With iceberg, tiered storage is unavailable.").check(Check::OneOfAnyCase(&["kafka", "iceberg"])),
    Key::new("rsm.config.storage.aws.access.key.id", Kind::Password, None, "The id of the access key. If no source of credentials is set, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY apply, with AWS_SESSION_TOKEN, or else the key of the AWS profile."),
    Key::new("rsm.config.storage.aws.certificate.check.enabled", Kind::Boolean, Some("true"), "Whether the certificate of the S3 server is verified."),
    Key::new("rsm.config.storage.aws.checksum.check.enabled", Kind::Boolean, Some("false"), "Whether uploads carry a SHA-256 checksum, which the S3 server verifies."),
    Key::new("rsm.config.storage.aws.credentials.file", Kind::String, None, "A properties file with aws.access.key.id, aws.secret.access.key and optionally aws.session.token. It may be replaced while the broker runs."),
    Key::new("rsm.config.storage.aws.credentials.provider.class", Kind::Class, None, "One of these classes of software.amazon.awssdk.auth.credentials: EnvironmentVariableCredentialsProvider, WebIdentityTokenFileCredentialsProvider, ProfileCredentialsProvider, ContainerCredentialsProvider, InstanceProfileCredentialsProvider, DefaultCredentialsProvider (the first of those five that the environment configures; the last needs nothing) or AnonymousCredentialsProvider. Without this setting, the broker never asks a metadata address."),
    Key::new("rsm.config.storage.aws.secret.access.key", Kind::Password, None, "The secret of the access key."),
    Key::new("rsm.config.storage.aws.session.token", Kind::Password, None, "The session token of a temporary access key."),
    Key::new("rsm.config.storage.backend.class", Kind::Class, None, "Optional: the plugin's S3Storage or FileSystemStorage. If unset, the bucket or the root that is set decides. With another class, tiered storage is unavailable."),
    Key::new("rsm.config.storage.overwrite.enabled", Kind::Boolean, None, "No effect: every upload has keys of its own."),
    Key::new("rsm.config.storage.root", Kind::String, None, "A directory as the store. It must not be in a log directory, and all brokers of a cluster must share it."),
    Key::new("rsm.config.storage.s3.api.call.attempt.timeout", Kind::Long, Some("60000"), "How long one attempt of a request to S3 may be without progress, in milliseconds. A slow transfer does not time out.").check(Check::Min(1)),
    Key::new("rsm.config.storage.s3.api.call.timeout", Kind::Long, Some("120000"), "How long a request to S3 may be without progress over all its retries, in milliseconds. If unset, it is at least that of one attempt.").check(Check::Min(1)),
    Key::new("rsm.config.storage.s3.bucket.name", Kind::String, None, "An S3 bucket as the store. It must exist."),
    Key::new("rsm.config.storage.s3.endpoint.url", Kind::String, None, "The URL of an S3-compatible server. If unset, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL or the AWS profile applies, or else AWS is used."),
    Key::new("rsm.config.storage.s3.legacy.md5.plugin.enabled", Kind::Boolean, None, "No effect: by default, requests carry none of the checksums that older S3 servers refuse."),
    Key::new("rsm.config.storage.s3.multipart.upload.part.size", Kind::Int, Some("26214400"), "The size of the parts in which a larger object is uploaded.").check(Check::Range(5 << 20, 2_147_483_639)),
    Key::new("rsm.config.storage.s3.path.style.access.enabled", Kind::Boolean, None, "Whether the bucket is named in the path instead of the host name. If unset, true with an endpoint or with a dot in the bucket's name."),
    Key::new("rsm.config.storage.s3.region", Kind::String, None, "The region of the bucket. If unset, AWS_REGION, AWS_DEFAULT_REGION or the AWS profile applies. Most other S3 servers take us-east-1."),
    Key::new("rsm.config.storage.s3.storage.class", Kind::String, Some("STANDARD"), "The storage class of new objects.").check(Check::OneOf(STORAGE_CLASSES)),
    Key::new("rsm.config.structure.provider.*", Kind::Password, None, ICEBERG),
    Key::new("rsm.config.upload.rate.limit.bytes.per.second", Kind::Int, None, "Like remote.log.manager.copy.max.bytes.per.second. The lower of the two applies.").check(Check::Range(1 << 20, 1_000_000_000)),
];

/// The definition of the key `name`, which has its default prefix.
pub(crate) fn find(name: &str) -> Option<&'static Key> {
    PLUGIN_KEYS.iter().find(|key| match key.name.split_once("ID").or_else(|| key.name.split_once('*')) {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => key.name == name,
    })
}
