//! Parses the input as a plan for `consumer-groups --from-file`. A parsed plan must survive a round trip.

use std::collections::BTreeMap;

use thalweg_cli::groups::plan::{File, from_csv, offsets, to_csv};
use thalweg_cli::text_file;

fn plans(file: &File) -> BTreeMap<String, BTreeMap<thalweg_cli::admin::TopicPartition, i64>> {
    file.iter().map(|(group, places)| (group.clone(), offsets(places))).collect()
}

pub fn run(bytes: &[u8]) {
    let text = text_file::decode(bytes);
    let _ = from_csv(&text, &["office".to_owned()]);
    let Ok(mut file) = from_csv(&text, &[]) else { return };
    // Only valid topic names can exist, so only those are ever written.
    let is_name =
        |topic: &str| topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    file.values_mut().for_each(|places| places.retain(|place, _| is_name(&place.topic)));
    // A byte-order mark at the start of a line is dropped.
    file.retain(|group, places| !places.is_empty() && !group.starts_with('\u{feff}'));
    let again = from_csv(&to_csv(&plans(&file), false), &[]).unwrap_or_default();
    assert_eq!(plans(&again), plans(&file));
}
