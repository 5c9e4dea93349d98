//! Protects an active segment whose file is a hard or symbolic link at startup.
//!
//! Another log directory may have the same file, and a broker may have appended to it there. So the first
//! append rolls a new segment, and the file stays unchanged. Only if it is empty or has more than this log's
//! batches is it [copied](crate::volume::Volume) first.
//!
//! A link that is created while the broker runs needs no handling: appends continue as in Kafka, and the log
//! loses only its own preallocation.

use std::path::Path;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_io::reactor::Io;

use super::Segments;
use crate::canary::Canary;

/// Returns `end` if its segment file is a symbolic link or has several hard links.
pub(crate) fn if_linked(io: &Io, directory: &Path, end: LogPosition) -> Option<LogPosition> {
    let status = io.driver().path_status(&FileKind::Log.path(directory, end.segment)).ok()?;
    let is_linked = status.hard_links > 1 || status.link_target.is_some();
    (is_linked && !Canary::SharedSegmentOverwritten.is_active()).then_some(end)
}

impl Segments {
    /// Whether the next batch would be the first that this process appends to a linked segment.
    pub(crate) fn must_leave_linked_segment(&self) -> bool {
        self.linked_end.is_some_and(|end| {
            let active = self.active();
            end.position > 0 && (end.base(), end.position) == (active.base(), active.bytes())
        })
    }
}
