//! Shields changes of files from the cancellation of their caller.
//!
//! Dropping a future releases its locks, but the kernel still performs its I/O. A late write could then overwrite a newer one.
//! Appends, reads and exports may be cancelled, so whatever they write goes through here.

use std::rc::Rc;

use thalweg_engine_io::reactor::Task;

use super::Log;

struct DetachOnDrop<T>(Option<Task<T>>);

impl<T> Drop for DetachOnDrop<T> {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.detach();
        }
    }
}

/// Runs `work` to its end, even if this future is dropped. `work` must own the locks that it needs.
pub(super) async fn shielded<T: 'static>(
    log: &Rc<Log>,
    name: &'static str,
    work: impl AsyncFnOnce(Rc<Log>) -> T + 'static,
) -> T {
    let mut guard = DetachOnDrop(None);
    guard.0.insert(log.io.spawn(name, work(Rc::clone(log)))).await
}
