//! UnregisterController (key 94), version 0: removes the registration of a controller.
//!
//! Only a broker under KRaft controllers has this API, and forwards it.

use super::{Api, Handler};

pub(crate) static API: Api = Api {
    key: 94,
    name: "UnregisterController",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Controller,
};
