//! RemoveRaftVoter (key 81), version 0: removes a controller from a dynamic quorum (KIP-853).
//!
//! Only a broker under KRaft controllers has this API, and forwards it.

use super::{Api, Handler};

pub(crate) static API: Api = Api {
    key: 81,
    name: "RemoveRaftVoter",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Controller,
};
