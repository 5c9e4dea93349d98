//! The addresses of the endpoints. Names are looked up in the background, each by itself, so a name server that does not respond
//! delays nobody who knows another address.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_net::look_up;

use crate::error::Failure;

/// One address of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub host: String,
    pub address: SocketAddr,
}

/// An item of `etcd.endpoints`.
pub(crate) struct Name {
    io: Io,
    pub host: String,
    pub port: u16,
    /// The result of the last lookup that has succeeded.
    addresses: RefCell<Vec<SocketAddr>>,
    /// Why the last lookup has failed.
    error: RefCell<Option<String>>,
    is_resolving: Cell<bool>,
    resolved: Notify,
}

impl Name {
    pub(crate) fn new(io: &Io, host: &str, port: u16) -> Rc<Name> {
        let literal = host.parse().ok().map(|address| SocketAddr::new(address, port));
        Rc::new(Name {
            io: io.clone(),
            host: host.to_owned(),
            port,
            addresses: RefCell::new(Vec::from_iter(literal)),
            error: RefCell::default(),
            is_resolving: Cell::new(false),
            resolved: Notify::new(),
        })
    }

    /// The addresses as far as they are known.
    pub(crate) fn known(&self) -> Vec<Member> {
        let member = |address: &SocketAddr| Member { host: self.host.clone(), address: *address };
        self.addresses.borrow().iter().map(member).collect()
    }

    /// Begins a lookup, because a replaced member has a new address.
    pub(crate) fn refresh(self: &Rc<Self>) {
        if self.host.parse::<std::net::IpAddr>().is_err() {
            let (host, port) = (self.host.clone(), self.port);
            self.refresh_by(async move { look_up(&host, port).await });
        }
    }

    /// A lookup blocks a thread, so a name has one at a time.
    fn refresh_by(self: &Rc<Self>, lookup: impl Future<Output = std::io::Result<Vec<SocketAddr>>> + 'static) {
        if self.is_resolving.replace(true) {
            return;
        }
        let name = Rc::clone(self);
        let resolve = async move {
            let error = lookup.await.map(|found| name.addresses.replace(found)).err();
            name.error.replace(error.map(|error| error.to_string()));
            name.is_resolving.set(false);
            name.resolved.notify_all();
        };
        self.io.spawn("etcd lookup", resolve).detach();
    }

    /// The addresses once the running lookup has ended. If it fails or takes longer than `timeout`, they are the earlier ones.
    pub(crate) async fn resolved(&self, timeout: Duration) -> Result<Vec<Member>, Failure> {
        if self.is_resolving.get() {
            let _is_slow = self.io.timeout(timeout, self.resolved.notified()).await;
        }
        Some(self.known()).filter(|members| !members.is_empty()).ok_or_else(|| {
            self.failure().unwrap_or_else(|| self.unresolved(&format!("no response in {timeout:?}")))
        })
    }

    /// Why the last lookup has failed.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.error.borrow().as_ref().map(|why| self.unresolved(why))
    }

    fn unresolved(&self, why: &str) -> Failure {
        Failure::Unavailable(format!("unable to resolve {}: {why}", self.host))
    }

    /// How many members the name stands for. One such as localhost has an address in each IP family.
    pub(crate) fn member_count(&self) -> usize {
        let addresses = self.addresses.borrow();
        let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
        ipv4.max(addresses.len() - ipv4).max(1)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;

    #[test]
    fn an_address_outlasts_a_lookup_that_fails_or_hangs_and_follows_one_that_succeeds() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let (name, second) = (Name::new(runner.io(0), "member", 1), Duration::from_secs(1));
        let test = async move {
            for address in ["10.0.0.1:1", "10.0.0.2:1"].map(|text| text.parse().unwrap()) {
                name.refresh_by(ready(Ok(vec![address])));
                assert_eq!(name.resolved(second).await.unwrap()[0].address, address);
            }
            let known = name.known();
            name.refresh_by(ready(Err(std::io::ErrorKind::TimedOut.into())));
            assert_eq!(name.resolved(second).await.unwrap(), known);
            name.refresh_by(pending());
            assert_eq!(name.known(), known);
            assert_eq!(name.resolved(second).await.unwrap(), known);
        };
        runner.run(0, 2 * second, test).unwrap();
        runner.io(0).shutdown();
    }
}
