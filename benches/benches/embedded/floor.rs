//! The floor: the records are copied and checksummed, and share one `O_DIRECT|O_DSYNC` write to a recycled file.

use std::fs::File;
use std::hint::black_box;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;

use thalweg_benches::journal::{self, Cursor};
use thalweg_engine::io::AlignedBuf;

use crate::{Logs, RECORD_BYTES, WINDOW};

const FILE_BYTES: u64 = 64 << 20;

pub struct Floor {
    file: File,
    state: Mutex<(Cursor, AlignedBuf)>,
}

impl Logs for Floor {
    fn open(dir: &Path, _count: usize) -> Floor {
        let file = journal::open(&journal::prepare(dir, FILE_BYTES).unwrap(), true).unwrap();
        Floor {
            file,
            state: Mutex::new((Cursor::new(FILE_BYTES), AlignedBuf::zeroed(WINDOW * RECORD_BYTES))),
        }
    }

    fn append(&self, numbers: Range<usize>) {
        let (cursor, buffer) = &mut *self.state.lock().unwrap();
        let records = &mut buffer[..numbers.len() * RECORD_BYTES];
        for record in records.chunks_mut(RECORD_BYTES) {
            record.copy_from_slice(black_box(&[0x5a; RECORD_BYTES]));
            black_box(crc32c::crc32c(record));
        }
        self.file.write_all_at(records, cursor.take(records.len())).unwrap();
    }
}
