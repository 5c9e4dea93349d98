//! The requests and responses of consumer groups, in the classic protocol, which Kafka 3.2 to 4.4 all serve.

use super::decode::Decoder;
use super::encode::{CLIENT_ID, Encoder};
use super::{
    DELETE_GROUPS, DESCRIBE_GROUPS, HEARTBEAT, JOIN_GROUP, LEAVE_GROUP, LIST_GROUPS, OFFSET_COMMIT,
    OFFSET_FETCH, SYNC_GROUP, WireError,
};

pub const SESSION_TIMEOUT_MS: i32 = 10_000;
pub const REBALANCE_TIMEOUT_MS: i32 = 15_000;
/// No application offers the first, so a group that chooses another has a foreign member. Without those of Kafka's clients, the
/// coordinator would refuse that member with an error that is fatal to it.
const ASSIGNORS: [&str; 6] =
    [CLIENT_ID, "range", "roundrobin", "sticky", "cooperative-sticky", "RoundRobinAssigner"];

/// Partition numbers by topic.
pub type Assignment = Vec<(String, Vec<i32>)>;

#[derive(Debug, Clone, Default)]
pub struct Identity {
    pub group: String,
    pub generation: i32,
    /// Empty until the coordinator has assigned one.
    pub member: String,
}

impl Identity {
    fn put(&self, e: &mut Encoder) {
        e.string(&self.group);
        e.i32(self.generation);
        e.string(&self.member);
    }
}

fn list<'a, T>(
    d: &mut Decoder<'a>,
    field: &'static str,
    mut one: impl FnMut(&mut Decoder<'a>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    (0..d.count(field)?).map(|_| one(d)).collect()
}

fn owned(d: &mut Decoder<'_>, field: &'static str) -> Result<String, WireError> {
    Ok(d.nullable_string(field)?.unwrap_or_default().to_string())
}

/// Version 0 of a subscription or an assignment of Kafka's consumer protocol, so that Kafka's tools can show it.
fn embedded(e: &mut Encoder, topics: impl FnOnce(&mut Encoder)) {
    e.sized(|e| {
        e.i16(0);
        topics(e);
        e.bytes(&[]);
    });
}

fn embedded_decoder<'a>(d: &mut Decoder<'a>, field: &'static str) -> Result<Option<Decoder<'a>>, WireError> {
    Ok(d.bytes(field)?.get(2..).map(Decoder::new))
}

pub fn join(correlation: i32, who: &Identity, topics: &[String]) -> Vec<u8> {
    let mut e = Encoder::request(JOIN_GROUP, correlation);
    e.string(&who.group);
    e.i32(SESSION_TIMEOUT_MS);
    e.i32(REBALANCE_TIMEOUT_MS);
    e.string(&who.member);
    e.string("consumer");
    e.count(ASSIGNORS.len());
    for assignor in ASSIGNORS {
        e.string(assignor);
        embedded(&mut e, |e| {
            e.count(topics.len());
            topics.iter().for_each(|topic| e.string(topic));
        });
    }
    e.finish()
}

#[derive(Debug)]
pub struct Joined {
    pub error: i16,
    pub generation: i32,
    pub member: String,
    pub has_foreign_member: bool,
    /// The id and the topics of each member. Only the group's leader gets them.
    pub members: Vec<(String, Vec<String>)>,
}

pub fn joined(d: &mut Decoder<'_>) -> Result<Joined, WireError> {
    d.i32("throttle")?;
    let (error, generation) = (d.i16("error")?, d.i32("generation")?);
    let has_foreign_member = d.nullable_string("protocol")? != Some(CLIENT_ID) && error == 0;
    d.nullable_string("leader")?;
    let member = owned(d, "member id")?;
    let members = list(d, "members", |d| {
        let id = owned(d, "member id")?;
        let topics =
            embedded_decoder(d, "subscription")?.map(|mut d| list(&mut d, "topics", |d| owned(d, "topic")));
        Ok((id, topics.transpose()?.unwrap_or_default()))
    })?;
    Ok(Joined { error, generation, member, has_foreign_member, members })
}

pub fn sync(correlation: i32, who: &Identity, assignments: &[(String, Assignment)]) -> Vec<u8> {
    let mut e = Encoder::request(SYNC_GROUP, correlation);
    who.put(&mut e);
    e.count(assignments.len());
    for (member, assignment) in assignments {
        e.string(member);
        embedded(&mut e, |e| {
            e.count(assignment.len());
            for (topic, partitions) in assignment {
                e.string(topic);
                e.count(partitions.len());
                partitions.iter().for_each(|partition| e.i32(*partition));
            }
        });
    }
    e.finish()
}

/// The error code, and the member's assignment.
pub fn synced(d: &mut Decoder<'_>) -> Result<(i16, Assignment), WireError> {
    d.i32("throttle")?;
    let error = d.i16("error")?;
    let topic =
        |d: &mut Decoder<'_>| Ok((owned(d, "topic")?, list(d, "partitions", |d| d.i32("partition"))?));
    let assignment = embedded_decoder(d, "assignment")?.map(|mut d| list(&mut d, "topics", topic));
    Ok((error, assignment.transpose()?.unwrap_or_default()))
}

pub fn heartbeat(correlation: i32, who: &Identity) -> Vec<u8> {
    let mut e = Encoder::request(HEARTBEAT, correlation);
    who.put(&mut e);
    e.finish()
}

pub fn leave(correlation: i32, who: &Identity) -> Vec<u8> {
    let mut e = Encoder::request(LEAVE_GROUP, correlation);
    e.string(&who.group);
    e.string(&who.member);
    e.finish()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offset {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// The offsets of each topic must be adjacent. Their metadata is the client id, which marks them as this program's.
pub fn commit(correlation: i32, who: &Identity, offsets: &[Offset]) -> Vec<u8> {
    let mut e = Encoder::request(OFFSET_COMMIT, correlation);
    who.put(&mut e);
    let topics = || offsets.chunk_by(|a, b| a.topic == b.topic);
    e.count(topics().count());
    for topic in topics() {
        e.string(&topic[0].topic);
        e.count(topic.len());
        for one in topic {
            e.i32(one.partition);
            e.i64(one.offset);
            e.i32(-1);
            e.string(CLIENT_ID);
        }
    }
    e.finish()
}

/// Requests the group's committed offsets of all topics.
pub fn fetch_offsets(correlation: i32, group: &str) -> Vec<u8> {
    let mut e = Encoder::request(OFFSET_FETCH, correlation);
    e.string(group);
    e.i32(-1);
    e.finish()
}

/// The error code, and each committed offset with whether this program has committed it.
pub fn fetched_offsets(d: &mut Decoder<'_>) -> Result<(i16, Vec<(Offset, bool)>), WireError> {
    d.i32("throttle")?;
    let topics = list(d, "topics", |d| {
        let topic = d.string("topic")?;
        list(d, "partitions", |d| {
            let (partition, offset) = (d.i32("partition")?, d.i64("offset")?);
            d.i32("leader epoch")?;
            let is_own = d.nullable_string("metadata")? == Some(CLIENT_ID);
            d.i16("partition error")?;
            Ok((Offset { topic: topic.to_string(), partition, offset }, is_own))
        })
    })?;
    Ok((d.i16("error")?, topics.into_iter().flatten().filter(|(found, _)| found.offset >= 0).collect()))
}

fn naming(api: super::Api, correlation: i32, group: &str) -> Vec<u8> {
    let mut e = Encoder::request(api, correlation);
    e.count(1);
    e.string(group);
    e.finish()
}

pub fn describe(correlation: i32, group: &str) -> Vec<u8> {
    naming(DESCRIBE_GROUPS, correlation, group)
}

/// The error code, and the client ids of the members; `None` if there is no classic group of that name.
pub fn described(d: &mut Decoder<'_>) -> Result<(i16, Option<Vec<String>>), WireError> {
    d.i32("throttle")?;
    d.count("groups")?;
    let error = d.i16("error")?;
    d.string("group")?;
    let exists = d.string("state")? != "Dead";
    d.string("protocol type")?;
    d.string("protocol")?;
    let clients = list(d, "members", |d| {
        d.string("member id")?;
        let client = owned(d, "client id")?;
        d.string("client host")?;
        d.bytes("subscription")?;
        d.bytes("assignment").map(|_| client)
    })?;
    Ok((error, exists.then_some(clients)))
}

pub fn list_groups(correlation: i32) -> Vec<u8> {
    Encoder::request(LIST_GROUPS, correlation).finish()
}

/// The error code, and the names of the broker's groups of every type.
pub fn listed(d: &mut Decoder<'_>) -> Result<(i16, Vec<String>), WireError> {
    d.i32("throttle")?;
    let error = d.i16("error")?;
    Ok((
        error,
        list(d, "groups", |d| owned(d, "group").and_then(|name| d.string("protocol type").map(|_| name)))?,
    ))
}

pub fn delete(correlation: i32, group: &str) -> Vec<u8> {
    naming(DELETE_GROUPS, correlation, group)
}

pub fn deleted(d: &mut Decoder<'_>) -> Result<i16, WireError> {
    d.i32("throttle")?;
    d.count("results")?;
    d.string("group")?;
    d.i16("error")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    /// A SyncGroup response carries the bytes that the leader's request ends with.
    #[test]
    fn an_assignment_reaches_its_member_and_a_damaged_one_never_panics() {
        let assignment = vec![("a".to_string(), vec![0, 2]), ("b".to_string(), vec![1])];
        let head = sync(1, &Identity::default(), &[]).len() + 2;
        let request = sync(1, &Identity::default(), &[(String::new(), assignment.clone())]);
        let response = [&[0; 6], &request[head..]].concat();
        assert_eq!(synced(&mut Decoder::new(&response)), Ok((0, assignment)));
        assert!((0..response.len()).all(|end| synced(&mut Decoder::new(&response[..end])).is_err()));
        let mut random = SplitMix(3);
        for _ in 0..2000 {
            let mut damaged = response.clone();
            damaged[random.below(response.len() as u64) as usize] = random.next_u64() as u8;
            assert!(
                synced(&mut Decoder::new(&damaged)).map_or(0, |(_, topics)| topics.len()) < response.len()
            );
        }
    }
}
