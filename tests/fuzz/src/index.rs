//! Parses the input as a segment's offset and time index: no lookup panics, and a valid index encodes to the
//! same bytes.

use thalweg_engine_core::format::index::{OffsetIndexAppender, OffsetIndexView};
use thalweg_engine_core::format::time_index::{TimeIndexAppender, TimeIndexView};

pub fn run(data: &[u8]) {
    let Some(input) = crate::parts::<(i64, i64, &[u8])>(data) else { return };
    let (base, target, bytes) = input;
    offset_index(base, target, bytes);
    time_index(base, target, bytes);
}

fn offset_index(base: i64, target: i64, bytes: &[u8]) {
    let view = OffsetIndexView::new(base, bytes);
    let _ = (view.lookup(target), view.entries_below(target), view.upper_bound(target as u32));
    let _ = view.iter().count();
    let base = base & (i64::MAX >> 1);
    if let Ok(view) = OffsetIndexView::check(base, bytes) {
        let found = view.lookup(target);
        assert!(found.offset <= target || found.position == 0);
        let (mut appender, mut again) = (OffsetIndexAppender::new(base, bytes.len()), Vec::new());
        view.iter().for_each(|entry| appender.append(entry, &mut again).expect("a checked index ascends"));
        assert_eq!(again, view.trimmed());
    }
}

fn time_index(base: i64, target: i64, bytes: &[u8]) {
    let view = TimeIndexView::new(base, bytes);
    let _ = (view.lookup(target), view.entries_below(target), view.iter().count());
    let base = base & (i64::MAX >> 1);
    if let Ok(view) = TimeIndexView::check(base, bytes) {
        assert!(view.lookup(target).timestamp <= target.max(-1));
        let (mut appender, mut again) = (TimeIndexAppender::new(base, bytes.len()), Vec::new());
        view.iter()
            .for_each(|entry| assert!(appender.finish(entry, &mut again).expect("a checked index ascends")));
        assert_eq!(again, view.trimmed());
    }
}
