//! Parses the input as a KRaft metadata log, and as its records. A decoded record must survive a round trip,
//! and every image must be consistent.

use thalweg_messages::metadata::Record;
use thalweg_protocol::batch::BatchBuilder;

pub fn run(data: &[u8]) {
    load(data);
    let Some(records) = crate::parts::<Vec<(u8, u8, &[u8])>>(data) else { return };
    let mut batch = BatchBuilder::new().record(0, None, Some(&[1, 20, 0, 0]));
    for (key, version, body) in records {
        let value = [&[1, key % 32, version % 5], body].concat();
        if let Ok((record, version)) = Record::read_versioned(&value) {
            let mut again = Vec::new();
            record.write_in(version, &mut again).expect("what was read fits");
            assert_eq!(Record::read(&again), Ok(record));
            batch.push(0, None, Some(&value), &[]);
        }
    }
    load(&batch.build());
}

fn load(log: &[u8]) {
    let image = thalweg_kraft::testing::load(log);
    for topic in image.topics() {
        assert!(image.topic_by_id(topic.id).is_some_and(|same| same.name == topic.name));
        for partition in &topic.partitions {
            assert!(image.offline_replicas(partition).all(|id| partition.placement.replicas.contains(&id)));
        }
    }
}
