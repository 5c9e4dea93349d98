//! AddRaftVoter (key 80), versions 0 and 1: adds a controller to a dynamic quorum (KIP-853).
//!
//! Only a broker under KRaft controllers has this API, and forwards it.

use super::{Api, Handler};

pub(crate) static API: Api = Api {
    key: 80,
    name: "AddRaftVoter",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Controller,
};
