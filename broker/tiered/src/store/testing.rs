//! A store in memory, for tests. It is deterministic: a request takes effect when its future is polled.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::Bytes;

use super::{Request, Store, StoreError, Upload};

/// A kind of request. Each step of an upload in parts is a `Put`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Get,
    GetRange,
    Put,
    Delete,
    List,
}

type Hook = Box<dyn FnMut(Operation, &str, Bytes) -> Result<Bytes, StoreError> + Send>;

/// A store in memory. Its clones share the objects.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    requests: BTreeMap<Operation, u64>,
    is_down: bool,
    /// While the store is paused, the requests that wait.
    paused: Option<Vec<Waker>>,
    hook: Option<Hook>,
}

impl MemoryStore {
    pub fn new() -> Arc<MemoryStore> {
        Arc::default()
    }

    /// While the store is down, every request fails.
    pub fn set_down(&self, is_down: bool) {
        self.state().is_down = is_down;
    }

    /// While the store is paused, every request waits.
    pub fn set_paused(&self, is_paused: bool) {
        let waiting = std::mem::replace(&mut self.state().paused, is_paused.then(Vec::new));
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// Passes each request through `hook`, which must not use the store. It gets the response of a read and may alter it,
    /// and empty bytes otherwise. An error fails the request before it takes effect.
    pub fn set_hook(
        &self,
        hook: impl FnMut(Operation, &str, Bytes) -> Result<Bytes, StoreError> + Send + 'static,
    ) {
        self.state().hook = Some(Box::new(hook));
    }

    pub fn clear_hook(&self) {
        self.state().hook = None;
    }

    /// All keys, in ascending order.
    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.state().objects.get(key).cloned()
    }

    pub fn insert(&self, key: &str, content: impl Into<Bytes>) {
        self.state().objects.insert(key.to_owned(), content.into());
    }

    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.state().objects.remove(key)
    }

    /// How many requests of this kind were made, including those that failed or still wait.
    pub fn requests(&self, operation: Operation) -> u64 {
        self.state().requests.get(&operation).copied().unwrap_or(0)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request<T>(
        &self,
        operation: Operation,
        key: &str,
        work: impl FnOnce(&mut State, &str) -> Result<T, StoreError> + 'static,
    ) -> Request<T> {
        *self.state().requests.entry(operation).or_default() += 1;
        let (store, key) = (self.clone(), key.to_owned());
        Box::pin(async move {
            poll_fn(|context| match &mut store.state().paused {
                Some(waiting) => {
                    waiting.push(context.waker().clone());
                    Poll::Pending
                }
                None => Poll::Ready(()),
            })
            .await;
            let mut state = store.state();
            if state.is_down {
                return Err(StoreError::Failed(format!("Failed to access {key}: the store is down")));
            }
            if !matches!(operation, Operation::Get | Operation::GetRange) {
                state.alter(operation, &key, Bytes::new())?;
            }
            work(&mut state, &key)
        })
    }
}

impl State {
    fn alter(&mut self, operation: Operation, key: &str, response: Bytes) -> Result<Bytes, StoreError> {
        match &mut self.hook {
            Some(hook) => hook(operation, key, response),
            None => Ok(response),
        }
    }

    fn object(&self, key: &str) -> Result<Bytes, StoreError> {
        self.objects.get(key).cloned().ok_or_else(|| StoreError::NotFound(format!("{key} does not exist")))
    }
}

impl Store for MemoryStore {
    fn get(&self, key: &str, bytes_max: usize) -> Request<Bytes> {
        self.request(Operation::Get, key, move |state, key| {
            let object = state.object(key)?;
            if object.len() > bytes_max {
                return Err(StoreError::Failed(format!("{key} has more than {bytes_max} bytes")));
            }
            state.alter(Operation::Get, key, object)
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        self.request(Operation::GetRange, key, move |state, key| {
            let object = state.object(key)?;
            if range.start > range.end || range.end > object.len() as u64 {
                return Err(StoreError::Failed(format!("{key} does not have the bytes {range:?}")));
            }
            state.alter(Operation::GetRange, key, object.slice(range.start as usize..range.end as usize))
        })
    }

    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        self.request(Operation::Put, key, move |state, key| {
            state.objects.insert(key.to_owned(), content.concat().into());
            Ok(())
        })
    }

    fn start_upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        let upload = MemoryUpload { store: self.clone(), key: key.to_owned(), content: Vec::new() };
        self.request(Operation::Put, key, |_, _| Ok(Box::new(upload) as Box<dyn Upload>))
    }

    fn delete(&self, key: &str) -> Request<()> {
        self.request(Operation::Delete, key, |state, key| {
            state.objects.remove(key);
            Ok(())
        })
    }

    fn list(&self, prefix: &str) -> Request<Vec<(String, u64)>> {
        self.request(Operation::List, prefix, |state, prefix| {
            let found = state.objects.iter().filter(|(key, _)| key.starts_with(prefix));
            Ok(found.map(|(key, object)| (key.clone(), object.len() as u64)).collect())
        })
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()> {
        Box::pin(async move {
            work();
            Ok(())
        })
    }
}

struct MemoryUpload {
    store: MemoryStore,
    key: String,
    content: Vec<Bytes>,
}

impl Upload for MemoryUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<()> {
        self.content.extend(content);
        self.store.request(Operation::Put, &self.key, |_, _| Ok(()))
    }

    fn finish(self: Box<Self>) -> Request<()> {
        self.store.put(&self.key, self.content)
    }
}
