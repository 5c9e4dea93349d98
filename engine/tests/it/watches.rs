//! What a log reports to the watches of its readers.

use std::pin::pin;
use std::task::{Context, Waker};

use thalweg_engine_core::log::{Isolation, LogWatch, WatchSet};

use crate::replica::{Batch, Replica, marker, transactional};

struct Reader {
    set: WatchSet,
    watch: LogWatch,
}

#[derive(Debug, PartialEq)]
enum Report {
    Nothing,
    Listed,
    Woken,
}

impl Reader {
    fn of(replica: &Replica, isolation: Isolation) -> Reader {
        let set = WatchSet::default();
        let watch = set.watch(7);
        assert!(replica.log.watch(&watch, isolation));
        Reader { set, watch }
    }

    fn report(&self) -> Report {
        let is_woken = pin!(self.set.woken()).poll(&mut Context::from_waker(Waker::noop())).is_ready();
        match (is_woken, &Vec::from_iter(self.set.take_changed())[..]) {
            (false, []) => Report::Nothing,
            (false, [7]) => Report::Listed,
            (true, [7]) => Report::Woken,
            other => panic!("{other:?}"),
        }
    }
}

fn readers(replica: &Replica) -> [Reader; 3] {
    [Isolation::Replica, Isolation::Uncommitted, Isolation::Committed].map(|level| Reader::of(replica, level))
}

fn reports(readers: &[Reader; 3]) -> [Report; 3] {
    readers.each_ref().map(Reader::report)
}

#[test]
fn a_reader_is_woken_only_by_records_that_it_may_see() {
    use Report::{Listed, Nothing, Woken};
    let replica = Replica::with(&[]);
    let all = readers(&replica);
    replica.copy(&[transactional(1, 0)]);
    assert_eq!(reports(&all), [Woken, Nothing, Nothing]);
    replica.log.watch(&all[0].watch, Isolation::Replica);
    replica.commit();
    assert_eq!(reports(&all), [Listed, Woken, Listed]);
    replica.copy(&[marker(1, true)]);
    replica.commit();
    assert_eq!(reports(&all), [Woken, Nothing, Woken], "a watch that has woken its reader is disarmed");
}

#[test]
fn a_new_log_start_offset_is_listed_without_waking_the_reader() {
    let replica = Replica::with(&[Batch::Plain; 3]);
    replica.commit();
    let reader = Reader::of(&replica, Isolation::Uncommitted);
    replica.delete_records(2);
    assert_eq!(reader.report(), Report::Listed);
}

#[test]
fn a_new_role_a_truncation_and_a_removal_wake_the_readers() {
    let replica = Replica::with(&[Batch::Plain; 3]);
    replica.commit();
    // A replica that is stopped begins its current epoch again.
    let follow = || replica.log.begin_epoch(5, false);
    let changes: [&dyn Fn(); 4] = [&follow, &follow, &|| replica.truncate(1), &|| {
        let storage = replica.server.storages[0].clone();
        replica.run(async move |log| storage.remove(log.id()).await).unwrap();
    }];
    for change in changes {
        let all = readers(&replica);
        change();
        assert_eq!(reports(&all), [Report::Woken, Report::Woken, Report::Woken]);
    }
    assert!(!replica.log.watch(&WatchSet::default().watch(1), Isolation::Uncommitted));
}

#[test]
fn a_dropped_watch_reports_nothing() {
    let replica = Replica::with(&[]);
    let Reader { set, watch } = Reader::of(&replica, Isolation::Replica);
    drop(watch);
    replica.copy(&[Batch::Plain]);
    assert!(set.take_changed().is_empty());
}
