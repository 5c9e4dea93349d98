//! The control records of the metadata log and its snapshots (KIP-595, KIP-630, KIP-853).

use std::collections::BTreeMap;

use thalweg_messages::metadata::{KRaftVersionRecord, VotersRecord, voters_record};
use thalweg_net::Endpoint;
use thalweg_protocol::batch::Record;

use super::LoadFault;

const SNAPSHOT_FOOTER: i16 = 4;
const KRAFT_VERSION: i16 = 5;
const VOTERS: i16 = 6;

pub(super) enum Control {
    SnapshotFooter,
    /// The level of `kraft.version`, which no FeatureLevelRecord has.
    KraftVersion(i16),
    Voters(Vec<Voter>),
    /// A leader change or a snapshot's header.
    Other,
}

/// A member of a dynamic quorum.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Voter {
    pub id: i32,
    /// The voter's endpoints, by listener name.
    pub endpoints: BTreeMap<String, Endpoint>,
}

impl Control {
    /// Decodes a control record. Its key is a version and a type, of 16 bits each.
    pub(super) fn read(record: &Record<'_>) -> Result<Control, LoadFault> {
        let Some([_, _, high, low, ..]) = record.key else {
            return Err(LoadFault::ControlKey);
        };
        let value = record.value.unwrap_or_default();
        Ok(match i16::from_be_bytes([*high, *low]) {
            SNAPSHOT_FOOTER => Control::SnapshotFooter,
            KRAFT_VERSION => Control::KraftVersion(KRaftVersionRecord::read(value)?.kraft_version),
            VOTERS => Control::Voters(VotersRecord::read(value)?.voters.iter().map(voter).collect()),
            _ => Control::Other,
        })
    }
}

fn voter(voter: &voters_record::Voter) -> Voter {
    let endpoints = voter.endpoints.iter();
    let endpoints =
        endpoints.map(|at| (at.name.to_uppercase(), Endpoint { host: at.host.to_string(), port: at.port }));
    Voter { id: voter.voter_id, endpoints: endpoints.collect() }
}
