//! DescribeQuorum (key 55), versions 0 to 2: the leader, voters and observers of the metadata quorum (KIP-595).
//!
//! Only a broker under KRaft controllers has this API, and forwards it.

use super::shape::{Shape, array, fixed, string};
use super::{Api, Handler};

pub(crate) const API: Api = Api {
    key: 55,
    name: "DescribeQuorum",
    versions: (0, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Controller,
};

const PARTITION: &Shape = &[fixed(4)];
const TOPIC: &Shape = &[string(), array(PARTITION)];
pub(crate) const SHAPE: &Shape = &[array(TOPIC)];
