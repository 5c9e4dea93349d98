//! The health check behind `/healthz`: one line per problem.

use crate::view::{View, cause};

/// The current problems. Empty during startup and shutdown.
pub(crate) fn problems(view: &View<'_>) -> Vec<String> {
    if !view.is_serving {
        return Vec::new();
    }
    let directories = view.directories();
    let failed = directories.iter().filter_map(|(path, directory)| {
        Some(format!(
            "log directory {} is offline: {}",
            path.display(),
            cause(&view.image, directory.failure?)
        ))
    });
    stuck_shards(view).chain(failed).collect()
}

/// The kernel can block a shard in a write to a disk that hangs. That shard then cannot report the disk.
pub(crate) fn stuck_shards(view: &View<'_>) -> impl Iterator<Item = String> {
    let overdue = view.responses.iter().enumerate().filter(|(_, response)| response.is_overdue);
    overdue.map(|(shard, _)| format!("shard {shard} is not responding"))
}
