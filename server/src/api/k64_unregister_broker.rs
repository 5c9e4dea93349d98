//! UnregisterBroker (key 64), version 0: removes the registration of a broker (KIP-631).
//!
//! Only a broker under KRaft controllers has this API, and forwards it.

use super::{Api, Handler};

pub(crate) static API: Api = Api {
    key: 64,
    name: "UnregisterBroker",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Controller,
};
