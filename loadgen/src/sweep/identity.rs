//! What all results of a sweep have in common. A sweep resumes only if that is unchanged, because its results
//! would not show the difference.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

use super::definition::Definition;
use super::out_file::at;
use crate::host::Host;

const METHOD_KEY: &str = "method";
/// Raise this when the same options give figures that are not comparable with earlier ones. Sweeps of 0.3.0
/// lack it: they took throughput from end offsets, and used one replica by default.
const METHOD: u32 = 2;

/// `server_version` is what `--server-bin` says about itself.
pub fn identity(sweep: &Definition<'_>, server_version: &str) -> Result<Value, String> {
    let o = sweep.options;
    let shown = |path: Option<&Path>| path.map(|path| path.display().to_string());
    let micros = |time: Option<Duration>| time.map(|time| time.as_micros() as u64);
    let payloads = sweep.points.iter().filter_map(|point| point.settings.get("payload-file"));
    let mut payloads: BTreeMap<&String, String> = payloads.map(|file| (file, String::new())).collect();
    for (file, digest) in &mut payloads {
        *digest = File::open(file).and_then(checksum).map_err(at(Path::new(file)))?;
    }
    let clients =
        sweep.points.iter().flat_map(|point| &point.settings).filter(|(name, _)| name.ends_with("-config"));
    let clients = clients
        .map(|(_, file)| Ok((file, client_checksum(Path::new(file))?)))
        .collect::<Result<BTreeMap<_, _>, String>>()?;
    Ok(json!({
        "client_files": (!clients.is_empty()).then_some(clients), "security_protocol": o.security_protocol,
        METHOD_KEY: METHOD, "host": Host::read().name, "bootstrap_server": o.bootstrap_server,
        "server_bin": shown(o.server_bin.as_deref()), "brokers": o.brokers,
        "server_build": o.server_bin.as_deref().map(|program| build(program, server_version)),
        "data": shown(o.server_bin.as_ref().map(|_| sweep.data.as_path())),
        "warmup": sweep.warmup, "duration": sweep.duration, "label": sweep.label(), "cpus": o.cpus,
        "server_cpus": o.server_cpus, "server_set": o.server_set, "topic_config": o.topic_config,
        "server_config": shown(o.server_config.as_deref()), "server_zookeeper": o.server_zookeeper,
        "server_config_content": checksum(sweep.properties.text().as_bytes()).ok(),
        "command_config": shown(o.command_config.as_deref()),
        "command_config_content": o.command_config.as_deref().map(client_checksum).transpose()?,
        "payload_file_content": payloads, "search_max": o.search_max, "p99_max_us": micros(o.p99_max),
        "end_to_end_p99_max_us": micros(o.end_to_end_p99_max),
    }))
}

/// Says in the user's terms that these keys of the identity, or parts of the plan, have changed. Of the points, these `parameters` have.
pub fn describe_changes(keys: &[&str], parameters: &[String]) -> String {
    if keys.contains(&METHOD_KEY) || keys.contains(&"format") {
        return "another version of the load generator measured it, in another way".into();
    }
    let option = |key: &str| format!("--{}", key.trim_end_matches("_us").replace('_', "-"));
    let name = |key: &&str| match (*key, key.strip_suffix("_content")) {
        ("host", _) => "the host".into(),
        ("points", _) if parameters.is_empty() => "the combinations of the parameters".into(),
        ("points", _) => format!("the values of {}", parameters.join(" and ")),
        ("client_files", _) => "the content of producer-config or consumer-config".into(),
        ("server_build", _) => "the build of --server-bin".into(),
        (_, Some(file)) => format!("the content of {}", option(file)),
        _ => option(key),
    };
    format!("changed: {}", keys.iter().map(name).collect::<Vec<String>>().join(", "))
}

/// Identifies a build of a program by its version, file size and modification time.
fn build(program: &Path, version: &str) -> String {
    let written = |file: fs::Metadata| {
        let since = file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(format!("{} bytes of {}.{:09}", file.len(), since.as_secs(), since.subsec_nanos()))
    };
    format!("{version}, {}", fs::metadata(program).ok().and_then(written).unwrap_or_default())
}

fn checksum(mut source: impl Read) -> io::Result<String> {
    let mut writer = crc32c::Crc32cWriter::new(io::sink());
    io::copy(&mut source, &mut writer)?;
    Ok(format!("{:08x}", writer.crc32c()))
}

/// The checksum of a client's settings. It leaves out secrets, because it would let others test a guess.
fn client_checksum(path: &Path) -> Result<String, String> {
    let bytes = fs::read(path).map_err(at(path))?;
    let properties = thalweg_properties::decode(&bytes).map_err(|e| format!("{}: {e}", path.display()))?;
    let lines = properties.iter().map(|it| format!("{}={}\n", it.key, without_secrets(&it.key, &it.value)));
    checksum(lines.collect::<String>().as_bytes()).map_err(at(path))
}

/// Of a login only the user counts, since quotas depend on it.
fn without_secrets<'v>(key: &str, value: &'v str) -> &'v str {
    if key.ends_with("jaas.config") {
        return value.split_whitespace().find(|word| word.starts_with("username=")).unwrap_or("");
    }
    let is_secret = ["password", "passphrase", "secret", "key", "token"].iter().any(|end| key.ends_with(end));
    if is_secret { "" } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_named_after_options() {
        assert_eq!(
            describe_changes(
                &["p99_max_us", "points", "server_config_content", "server_set"],
                &["shards".into()]
            ),
            "changed: --p99-max, the values of shards, the content of --server-config, --server-set"
        );
    }

    #[test]
    fn the_checksum_of_client_settings_depends_on_the_protocol_and_user_but_on_no_secret() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("client.properties");
        let of = |protocol: &str, user: &str, secret: &str| {
            let login = format!("sasl.jaas.config=Plain required username=\"{user}\" password=\"{secret}\";");
            fs::write(&path, format!("security.protocol={protocol}\nssl.key.password={secret}\n{login}"))
                .unwrap();
            client_checksum(&path).unwrap()
        };
        let first = of("SASL_SSL", "alice", "one");
        assert_eq!(first, of("SASL_SSL", "alice", "two"));
        assert_ne!(first, of("SASL_SSL", "bob", "one"));
        assert_ne!(first, of("SASL_PLAINTEXT", "alice", "one"));
    }
}
