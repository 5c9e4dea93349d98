mod aws;
mod store;
mod topic;

use super::*;
use crate::tiered::TopicTiering;
use crate::{BrokerConfig, DynamicConfig, Environment, Properties, describe_broker, describe_topic};

type Pairs<'a> = &'a [(&'a str, &'a str)];

const ENABLE: (&str, &str) = ("remote.log.storage.system.enable", "true");
const DIRECTORY: Pairs<'_> = &[ENABLE, ("rsm.config.storage.root", "/store")];
const BUCKET: Pairs<'_> = &[
    ENABLE,
    ("rsm.config.storage.s3.bucket.name", "history"),
    ("rsm.config.storage.s3.region", "eu-west-1"),
];
const KEYS: Pairs<'_> = &[
    ("rsm.config.storage.aws.access.key.id", "hunter-id"),
    ("rsm.config.storage.aws.secret.access.key", "hunter-secret"),
];

fn try_file(parts: &[Pairs<'_>]) -> Result<(BrokerConfig, Vec<String>), String> {
    crate::resolve(parts.concat().into_iter().collect(), 1).map_err(|error| error.to_string())
}

fn file(parts: &[Pairs<'_>]) -> BrokerConfig {
    try_file(parts).unwrap().0
}

fn on(parts: &[Pairs<'_>]) -> TieredConfig {
    (**file(parts).tiered.config().unwrap()).clone()
}

fn refusal(parts: &[Pairs<'_>]) -> String {
    try_file(parts).unwrap_err()
}

/// The keys that each warning is about.
fn warned(parts: &[Pairs<'_>]) -> Vec<String> {
    try_file(parts).unwrap().1.iter().map(|line| line.split_once(": ").unwrap().0.to_owned()).collect()
}

fn cluster_wide(settings: Pairs<'_>) -> DynamicConfig {
    let cluster = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    DynamicConfig { cluster, ..DynamicConfig::default() }
}

#[test]
fn two_lines_turn_it_on_with_read_ahead_and_without_a_warning() {
    let config = on(&[DIRECTORY]);
    assert_eq!(config, TieredConfig::for_directory("/store".into()));
    assert_eq!(
        (config.chunk_bytes, config.prefetch_bytes, config.chunk_cache_bytes),
        (4 << 20, 32 << 20, 128 << 20)
    );
    assert_eq!((config.task_interval.as_secs(), config.index_cache_bytes), (30, 64 << 20));
    assert_eq!((config.copy_quota.bytes_per_second, config.copy_quota.windows.span_ms()), (None, 11_000));
    assert_eq!(
        config.list_topic,
        ListTopicConfig { partitions: 50, replication_factor: 3, min_isr: 2, retention_ms: -1 }
    );
    assert!(warned(&[DIRECTORY]).is_empty());
}

#[test]
fn it_is_off_by_default_and_its_settings_then_get_one_warning_whatever_their_values() {
    let settings = [("remote.log.manager.task.interval.ms", "5"), ("rsm.config.chunk.size", "many")];
    assert_eq!(file(&[&settings]).tiered, TieredStorage::Off);
    assert_eq!(warned(&[&settings]), ["remote.log.manager.task.interval.ms, rsm.config.chunk.size"]);
    assert!(warned(&[&[(ENABLE.0, "false")]]).is_empty());
}

#[test]
fn the_file_of_a_kafka_broker_with_the_plugin_works() {
    let kafka = [
        ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
        ("remote.log.storage.manager.class.path", "/plugin/*"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("rlmm.config.remote.log.metadata.common.client.security.protocol", "SSL"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "3"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rsm.config.chunk.size", "262144"),
        ("rsm.config.compression.enabled", "true"),
        ("rsm.config.custom.metadata.fields.include", "REMOTE_SIZE, OBJECT_KEY"),
        ("rsm.config.key.prefix", "east/a-"),
        (
            "rsm.config.storage.backend.class",
            "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        ),
    ];
    let expected = TieredConfig {
        task_interval: Duration::from_millis(500),
        list_topic: ListTopicConfig { partitions: 3, replication_factor: 1, min_isr: 1, retention_ms: -1 },
        chunk_bytes: 262_144,
        compression: true,
        custom_metadata: CustomMetadataFields { remote_size: true, object_prefix: false, object_key: true },
        key_prefix: "east/a-".to_owned(),
        ..TieredConfig::for_directory("/store".into())
    };
    assert_eq!(on(&[DIRECTORY, &kafka]), expected);
    assert_eq!(warned(&[DIRECTORY, &kafka]), [kafka[1].0, kafka[3].0]);
}

#[test]
fn the_prefixes_can_be_changed_and_errors_use_them() {
    let own = [
        ENABLE,
        ("remote.log.storage.manager.impl.prefix", "store."),
        ("remote.log.metadata.manager.impl.prefix", "list."),
        ("store.storage.root", "/own"),
        ("list.remote.log.metadata.topic.num.partitions", "7"),
        ("rsm.config.chunk.size", "many"),
    ];
    let config = on(&[&own]);
    assert_eq!((config.backend, config.list_topic.partitions), (Backend::Directory("/own".into()), 7));
    assert_eq!(warned(&[&own]), ["rsm.config.chunk.size"]);
    assert!(refusal(&[&own, &[("store.chunk.size", "0")]]).contains("store.chunk.size"));
}

#[test]
fn a_mistyped_key_and_one_that_does_not_apply_get_a_warning() {
    for setting in [
        ("rsm.config.chunk.sise", "1"),
        ("rsm.config.storage.s3.region", "eu-west-1"),
        ("rsm.config.encryption.key.pair.id", "a"),
        ("rsm.config.compression.heuristic.enabled", "true"),
        ("rsm.config.fetch.manifest.cache.size", "5"),
        ("rsm.config.chunk.size", "1000000000"),
    ] {
        assert_eq!(warned(&[DIRECTORY, &[setting, ("rsm.config.encryption.enabled", "false")]]), [setting.0]);
    }
}

#[test]
fn a_wrong_value_prevents_startup_and_the_error_names_its_key() {
    for setting in [
        ("rsm.config.chunk.size", "0"),
        ("rsm.config.compression.enabled", "yes"),
        ("rsm.config.custom.metadata.fields.include", "SIZE"),
        ("rsm.config.key.prefix", "../up/"),
        ("rsm.config.key.prefix", "/absolute"),
        ("rsm.config.segment.format", "parquet"),
        ("rsm.config.upload.rate.limit.bytes.per.second", "5"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "0"),
        ("remote.log.reader.threads", "0"),
        ("log.local.retention.ms", "-1"),
        ("log.local.retention.ms", "604800001"),
        ("log.remote.copy.lag.ms", "604800001"),
    ] {
        let message = refusal(&[DIRECTORY, &[setting]]);
        assert!(message.contains(setting.0), "{message}");
    }
}

#[test]
fn a_broker_with_a_store_that_is_not_supported_starts_with_one_warning() {
    let others =
        [("rsm.config.storage.gcs.bucket.name", "b"), ("remote.log.storage.manager.class.path", "/p")];
    let cases: [(Pairs<'_>, _, _); 5] = [
        (DIRECTORY, ("remote.log.storage.manager.class.name", "com.example.Manager"), "com.example.Manager"),
        (DIRECTORY, ("remote.log.metadata.manager.class.name", "com.example.List"), "com.example.List"),
        (DIRECTORY, ("rsm.config.storage.backend.class", "com.example.Gcs"), "com.example.Gcs"),
        (DIRECTORY, ("rsm.config.segment.format", "iceberg"), "iceberg"),
        (&[], ENABLE, "rsm.config.storage.s3.bucket.name"),
    ];
    for (store, setting, named) in cases {
        let parts = [store, &[setting], &others];
        let tiered = file(&parts).tiered;
        assert!(matches!(&tiered, TieredStorage::Unavailable(why) if why.contains(named)), "{tiered:?}");
        assert_eq!(warned(&parts), [ENABLE.0]);
    }
}

#[test]
fn invalid_settings_of_the_store_are_refused_in_every_mode() {
    let wrong = [("zookeeper.connect", "zookeeper:2181"), ("rsm.config.segment.format", "parquet")];
    for mode in ["auto", "zookeeper", "standalone"] {
        let error = try_file(&[DIRECTORY, &wrong, &[("cluster.mode", mode)]]).unwrap_err().to_string();
        assert!(error.contains(wrong[1].0), "{mode}: {error}");
    }
}

#[test]
fn tiered_storage_with_an_unsupported_store_stays_unavailable() {
    let member = file(&[DIRECTORY, &[("rsm.config.segment.format", "iceberg")]]);
    for config in [member.with_dynamic(DynamicConfig::default()).unwrap(), member] {
        assert!(config.tiered.why_not().unwrap().contains("iceberg"));
        let topic = config.topic_defaults.with_overrides([("remote.storage.enable", "true")]).unwrap();
        assert!(topic.tiering.is_requested && !topic.tiering.enabled);
    }
}

#[test]
fn the_chunk_cache_is_in_memory_and_bounded() {
    let (size, prefetch) = (resolve::CACHE_SIZE, resolve::PREFETCH);
    let cases: [(Pairs<'_>, (u64, u64), &[&str]); 5] = [
        (&[(size, "1000")], (1000, 500), &[]),
        (&[(prefetch, "0")], (128 << 20, 0), &[]),
        (&[(size, "1000"), (prefetch, "900")], (1000, 500), &[prefetch]),
        (&[(size, "-1")], (128 << 20, 32 << 20), &[size]),
        (
            &[
                (resolve::CACHE_CLASS, "io.aiven.kafka.tieredstorage.fetch.cache.DiskChunkCache"),
                (size, "17179869184"),
            ],
            (128 << 20, 32 << 20),
            &[resolve::CACHE_CLASS],
        ),
    ];
    for (settings, sizes, warnings) in cases {
        let config = on(&[DIRECTORY, settings]);
        assert_eq!((config.chunk_cache_bytes, config.prefetch_bytes), sizes, "{settings:?}");
        assert_eq!(warned(&[DIRECTORY, settings]), warnings);
    }
}

#[test]
fn encryption_needs_both_files_of_every_pair_and_an_active_pair_among_them() {
    let settings = [
        ("rsm.config.encryption.enabled", "true"),
        ("rsm.config.encryption.key.pair.id", "k.1"),
        ("rsm.config.encryption.key.pairs", "k.1"),
        ("rsm.config.encryption.key.pairs.k.1.private.key.file", "/private.pem"),
        ("rsm.config.encryption.key.pairs.k.1.public.key.file", "/public.pem"),
    ];
    let files = KeyPairFiles { public_key: "/public.pem".into(), private_key: "/private.pem".into() };
    let expected =
        EncryptionConfig { active_key_id: "k.1".into(), key_pairs: [("k.1".into(), files)].into() };
    assert_eq!(on(&[DIRECTORY, &settings]).encryption, Some(expected));
    assert!(warned(&[DIRECTORY, &settings]).is_empty());
    for (missing, _) in &settings[1..] {
        let rest: Vec<_> = settings.into_iter().filter(|(name, _)| name != missing).collect();
        assert!(refusal(&[DIRECTORY, &rest]).contains(missing), "{missing}");
    }
}

#[test]
fn rate_limits_and_local_retention_change_at_run_time() {
    let broker = file(&[DIRECTORY, &[("rsm.config.upload.rate.limit.bytes.per.second", "2000000")]]);
    let rates = |broker: &BrokerConfig| {
        let config = broker.tiered.config().unwrap();
        (config.copy_quota.bytes_per_second, config.fetch_quota.bytes_per_second)
    };
    let changed = broker
        .with_dynamic(cluster_wide(&[
            ("remote.log.manager.copy.max.bytes.per.second", "1000"),
            ("remote.log.manager.fetch.max.bytes.per.second", "3000"),
            ("log.local.retention.ms", "7"),
        ]))
        .unwrap();
    assert_eq!(rates(&changed), (Some(1000), Some(3000)));
    let topic = changed.topic_defaults.with_overrides([("remote.storage.enable", "true")]).unwrap();
    assert_eq!((topic.tiering.enabled, topic.tiering.local_retention_ms), (true, Some(7)));
    assert_eq!(rates(&changed.with_dynamic(DynamicConfig::default()).unwrap()), (Some(2_000_000), None));
}

#[test]
fn the_store_cannot_change_at_run_time() {
    for setting in [("rsm.config.storage.root", "/other"), KEYS[1], (ENABLE.0, "false")] {
        let error = file(&[DIRECTORY]).with_dynamic(cluster_wide(&[setting])).unwrap_err();
        assert_eq!(error, crate::InvalidDynamicConfig::NotDynamic(setting.0.to_owned()));
    }
}

#[test]
fn its_keys_are_described_without_being_set_only_where_it_is_on() {
    let shown = |broker: BrokerConfig| {
        let all = [describe_broker(&broker, 1), describe_topic(&broker, &broker.topic_defaults, |_| false)]
            .concat();
        ["remote.fetch.max.wait.ms", "local.retention.ms", "internal.segment.bytes"]
            .map(|name| all.iter().find(|key| key.name == name).and_then(|key| key.value.clone()))
    };
    assert_eq!(shown(file(&[DIRECTORY])), [Some("500".to_owned()), Some("-2".to_owned()), None]);
    assert_eq!(shown(file(&[])), [None, None, None]);
}

#[test]
fn a_broker_without_a_store_describes_that_it_has_none() {
    let switch = describe_broker(&file(&[]), 1).into_iter().find(|key| key.name == ENABLE.0);
    assert_eq!(switch.unwrap().value.as_deref(), Some("false"));
}

#[test]
fn secrets_appear_in_no_description_warning_or_debug_output() {
    let provided = [
        ("config.providers", "env"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ("rsm.config.storage.aws.session.token", "${env:CARGO_PKG_DESCRIPTION}"),
    ];
    let variables = [
        ("KAFKA_RSM_CONFIG_STORAGE_AWS_ACCESS_KEY_ID", "hunter-id"),
        ("KAFKA_CFG_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY", "hunter-secret"),
        ("KAFKA_RSM_CONFIG_STORAGE_AWS_SECRET_ACCES_KEY", "hunter-typo"),
        ("KAFKA_RLMM_CONFIG_REMOTE_LOG_METADATA_COMMON_CLIENT_SASL_JAAS_CONFIG", "hunter-login"),
    ];
    let environment = Environment::new(variables.map(|(name, value)| (name.into(), value.into())));
    let written = [BUCKET, &provided].concat().into_iter().collect();
    let (config, warnings) =
        crate::resolve(environment.apply(written, &Properties::default()).unwrap().0, 1).unwrap();
    let Backend::S3(S3Config { credentials: S3Credentials::Static(keys), .. }) =
        &config.tiered.config().unwrap().backend
    else {
        panic!("{:?}", config.tiered)
    };
    let token = env!("CARGO_PKG_DESCRIPTION");
    assert_eq!(
        (&*keys.secret_access_key.0, &*keys.session_token.as_ref().unwrap().0),
        ("hunter-secret", token)
    );
    let shown = format!("{config:?} {warnings:?} {:?}", describe_broker(&config, 1));
    assert!(warnings.len() == 2 && !shown.contains("hunter") && !shown.contains(token), "{shown}");
}

#[test]
fn the_plugins_keys_are_sorted_and_their_defaults_valid() {
    let keys = crate::keys::plugin_keys::PLUGIN_KEYS;
    assert!(keys.is_sorted_by(|one, next| one.name < next.name));
    for key in keys {
        assert!(key.default.is_none_or(|default| key.parse(default).is_ok()), "{}", key.name);
    }
}

#[test]
fn a_setting_of_encryption_is_refused_unless_the_file_says_whether_to_encrypt() {
    for setting in [("rsm.config.encryption.key.pair.id", "a"), ("rsm.config.encryption.enable", "true")] {
        assert!(refusal(&[DIRECTORY, &[setting]]).contains("Set rsm.config.encryption.enabled=true"));
        assert!(
            on(&[DIRECTORY, &[setting, ("rsm.config.encryption.enabled", "false")]]).encryption.is_none()
        );
    }
}
