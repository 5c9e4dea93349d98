//! The broker's part of `thalweg backup`: it takes a [cut] and keeps the segments in place until the tool has opened them.
//! The tool does all the copying. The [parent module](super) describes the exchange.
//!
//! One backup is served at a time, on the controller shard. The socket is read and written by blocking tasks.

use std::io::{self, BufWriter, Read, Write};
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use thalweg_runtime::run_blocking;

use super::{BackupRequests, Cut, CutService, cut};
use crate::bounds::BACKUP_TOOL_TIMEOUT;

/// Serves backups until the shard ends. `is_member`: the broker belongs to a cluster.
pub async fn serve(service: Rc<CutService>, requests: BackupRequests, is_member: bool) {
    loop {
        let tool = requests.next().await;
        let cut = cut::take(&service, is_member).await;
        let summary = cut.as_ref().map(|cut| cut.partitions.len()).map_err(String::clone);
        let sent = run_blocking("backup", move || exchange(&tool, &cut)).await.flatten();
        cut::release(&service).await;
        match summary
            .and_then(|count| sent.map(|()| count).map_err(|error| format!("the tool is gone: {error}")))
        {
            Ok(count) => tracing::info!(
                event = "backup_started",
                "A backup has opened the segments of {count} partitions"
            ),
            Err(why) => tracing::warn!(event = "backup_failed", "Failed to start a backup: {why}"),
        }
    }
}

/// Sends the cut, and confirms to the tool that it has opened the segments in time.
fn exchange(mut tool: &UnixStream, cut: &Result<Cut, String>) -> io::Result<()> {
    tool.set_read_timeout(Some(BACKUP_TOOL_TIMEOUT))?;
    tool.set_write_timeout(Some(BACKUP_TOOL_TIMEOUT))?;
    let mut line = BufWriter::new(tool);
    serde_json::to_writer(&mut line, cut)?;
    line.write_all(b"\n")?;
    line.flush()?;
    let mut opened = [0];
    tool.read_exact(&mut opened)?;
    tool.write_all(&opened)
}
