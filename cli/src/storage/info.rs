//! `info`: which log directories exist, what their `meta.properties` say, and what is wrong with them.

use std::io::Write;
use std::path::Path;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::format::meta_properties::{MetaProperties, MetaVersion};
use thalweg_engine_core::format::topic_id;

use super::{directory, node};
use crate::failure::Failure;

pub(super) fn run(config: &BrokerConfig, out: &mut dyn Write) -> Result<(), Failure> {
    let mut dirs = node::directories(config);
    dirs.sort();
    let (mut first, mut problems) = (None, Vec::new());
    for dir in &dirs {
        match formatted(dir) {
            Ok(properties) => problems.extend(mismatch(first.get_or_insert(properties.clone()), &properties)),
            Err(problem) => problems.push(problem),
        }
    }
    let found: Vec<String> =
        dirs.iter().filter(|dir| dir.is_dir()).map(|dir| dir.display().to_string()).collect();
    list(out, ("log directory", "log directories"), &found)?;
    if let Some(properties) = &first {
        writeln!(out, "Found metadata: {{{}}}\n", described(properties))?;
    }
    list(out, ("problem", "problems"), &problems)?;
    if problems.is_empty() { Ok(()) } else { Err(Failure::Reported(1)) }
}

/// The directory's `meta.properties`, or its problem.
fn formatted(dir: &Path) -> Result<MetaProperties, String> {
    if !dir.is_dir() {
        let what = if dir.exists() { "is not a directory" } else { "does not exist" };
        return Err(format!("{} {what}", dir.display()));
    }
    directory::read(dir)?.ok_or_else(|| format!("{} is not formatted.", dir.display()))
}

fn mismatch(one: &MetaProperties, other: &MetaProperties) -> Option<String> {
    let ids = [("cluster", one.cluster_id != other.cluster_id), ("node", one.node_id != other.node_id)];
    let (kind, _) = ids.into_iter().find(|(_, differ)| *differ)?;
    Some(format!("Mismatched {kind} IDs between storage directories."))
}

/// Formats the properties, sorted by key.
fn described(properties: &MetaProperties) -> String {
    let (node_key, version) = match properties.version {
        MetaVersion::ZooKeeper => ("broker.id", 0),
        MetaVersion::KRaft => ("node.id", 1),
    };
    let entries = [
        properties.cluster_id.as_ref().map(|id| format!("cluster.id={id}")),
        properties.directory_id.map(|id| format!("directory.id={}", topic_id::format(id))),
        properties.node_id.map(|id| format!("{node_key}={id}")),
        Some(format!("version={version}")),
    ];
    let mut entries: Vec<String> = entries.into_iter().flatten().collect();
    entries.sort();
    entries.join(", ")
}

fn list(out: &mut dyn Write, (one, several): (&str, &str), items: &[String]) -> Result<(), Failure> {
    if !items.is_empty() {
        writeln!(out, "Found {}:\n  {}\n", if items.len() == 1 { one } else { several }, items.join("\n  "))?;
    }
    Ok(())
}
