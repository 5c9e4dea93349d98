//! The floor: group commit and nothing else. Each writer checksums its records and copies them into a shared buffer. The first
//! writer of a group waits for the previous write, and then makes one `O_DIRECT|O_DSYNC` write to a recycled file for all of them.

use std::fs::File;
use std::hint::black_box;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use thalweg_benches::journal::{self, Cursor};
use thalweg_engine_core::io::{AlignedBuf, PAGE_BYTES};
use thalweg_protocol::checksum::crc32c;

use crate::{Case, Logs, RECORD_BYTES, WINDOW};

const FILE_BYTES: u64 = 64 << 20;

struct Floor {
    file: File,
    next: Mutex<Group>,
    /// Locked during a write.
    writing: Mutex<(Cursor, AlignedBuf)>,
}

struct Group {
    buffer: AlignedBuf,
    bytes: usize,
    /// Wakes all writers of the group with one system call.
    durable: Arc<OnceLock<()>>,
}

pub fn open(dir: &Path, _case: Case) -> Box<dyn Logs> {
    let buffer = || AlignedBuf::zeroed(WINDOW * RECORD_BYTES);
    Box::new(Floor {
        file: journal::open(&journal::prepare(dir, FILE_BYTES).unwrap(), true).unwrap(),
        next: Mutex::new(Group { buffer: buffer(), bytes: 0, durable: Arc::default() }),
        writing: Mutex::new((Cursor::new(FILE_BYTES), buffer())),
    })
}

impl Logs for Floor {
    fn append(&self, numbers: Range<usize>) {
        let record = [0x5a; RECORD_BYTES];
        for _ in numbers.clone() {
            black_box(crc32c(black_box(&record)));
        }
        let mut group = self.next.lock().unwrap();
        for _ in numbers {
            let at = group.bytes;
            group.buffer[at..at + RECORD_BYTES].copy_from_slice(black_box(&record));
            group.bytes += RECORD_BYTES;
        }
        let durable = Arc::clone(&group.durable);
        drop(group);
        durable.get_or_init(|| self.write_next());
    }
}

impl Floor {
    fn write_next(&self) {
        let (cursor, buffer) = &mut *self.writing.lock().unwrap();
        let mut group = self.next.lock().unwrap();
        std::mem::swap(buffer, &mut group.buffer);
        let bytes = std::mem::take(&mut group.bytes).next_multiple_of(PAGE_BYTES);
        group.durable = Arc::default();
        drop(group);
        self.file.write_all_at(&buffer[..bytes], cursor.take(bytes)).unwrap();
    }
}
