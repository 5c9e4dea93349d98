//! Deletes large files incrementally. With `mount -o discard`, freeing a gigabyte at once keeps a device busy
//! for hundreds of milliseconds, and journal commits wait behind that.

use std::io;
use std::path::Path;

use crate::bounds::{DISCARD_PAUSE_MAX, DISCARD_PAUSE_SHARE, DISCARD_STEP_BYTES};
use crate::io::OpenMode;
use crate::reactor::{File, Io};

/// Shortens the file in steps, then removes it. A crash leaves a part of it: only for files that a
/// start removes without looking.
///
/// # Errors
/// As unlink(2).
pub async fn discard_file(io: &Io, path: &Path) -> io::Result<()> {
    shorten_file(io, path).await;
    io.unlink(path).await
}

/// Frees all but the last step of a file that is to be removed.
pub async fn shorten_file(io: &Io, path: &Path) {
    if let Ok(file) = io.open(path, OpenMode::Direct).await {
        shorten(io, &file).await;
    }
}

/// The same with a file that is open. One whose last name is durably gone frees the rest when it is closed, and a
/// crash frees all of it.
pub async fn shorten(io: &Io, file: &File) {
    let mut left = file.len().unwrap_or(0);
    while left > DISCARD_STEP_BYTES {
        left -= DISCARD_STEP_BYTES;
        let began = io.now();
        if file.truncate(left).await.is_err() {
            break;
        }
        io.sleep((io.now().since(began) * DISCARD_PAUSE_SHARE).min(DISCARD_PAUSE_MAX)).await;
    }
}
