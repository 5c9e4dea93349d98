//! A broker's access to the simulated store.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use bytes::Bytes;
use thalweg_tiered::store::{Request, Store, Upload};

use super::{Operation, Response, SimulatedStore, StoreFault};

pub(super) struct Connection {
    pub store: SimulatedStore,
    pub broker: i32,
}

/// The sender of one request.
#[derive(Clone)]
pub(super) struct Caller {
    pub broker: i32,
    pub fault: Option<StoreFault>,
    slot: Arc<Mutex<Slot>>,
}

#[derive(Default)]
struct Slot {
    response: Option<Response>,
    waker: Option<Waker>,
}

impl Caller {
    /// Only the first response counts.
    pub(super) fn complete(&self, response: Response) {
        let mut slot = self.slot();
        slot.response.get_or_insert(response);
        slot.waker.take().into_iter().for_each(Waker::wake);
    }

    fn slot(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().expect("a panic ends the run")
    }
}

impl Connection {
    fn request<T: 'static>(&self, key: &str, operation: Operation, output: fn(Bytes) -> T) -> Request<T> {
        let caller = Caller { broker: self.broker, fault: None, slot: Arc::default() };
        self.store.state().send(caller.clone(), key, operation);
        Box::pin(poll_fn(move |context| {
            let mut slot = caller.slot();
            slot.waker = slot.response.is_none().then(|| context.waker().clone());
            slot.response.take().map_or(Poll::Pending, |response| Poll::Ready(response.map(output)))
        }))
    }
}

impl Store for Connection {
    fn get(&self, key: &str, bytes_max: usize) -> Request<Bytes> {
        self.request(key, Operation::Get(bytes_max), |bytes| bytes)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        self.request(key, Operation::GetRange(range), |bytes| bytes)
    }

    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        self.request(key, Operation::Put(content.concat().into()), drop)
    }

    fn start_upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        panic!("{key} is uploaded in parts, although it is smaller than one")
    }

    fn delete(&self, key: &str) -> Request<()> {
        self.request(key, Operation::Delete, drop)
    }

    fn list(&self, prefix: &str) -> Request<Vec<(String, u64)>> {
        panic!("broker {} lists the objects under {prefix:?}, which only a restore may do", self.broker)
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()> {
        Box::pin(async move {
            work();
            Ok(())
        })
    }
}
