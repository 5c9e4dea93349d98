//! `--share-group`: its options, and the faults that `--verify` must find.

use std::sync::Arc;

use clap::Parser;
use thalweg_loadgen::cli::{Cli, Command};
use thalweg_loadgen::fake_broker::{Script, ShareScript};
use thalweg_loadgen::measured::Measured;
use thalweg_loadgen::run;

use super::{broker, measure, options};

const QUEUE: &str = "--share-group q --consumers 1 --verify --record-size 100 --batch-bytes 1KB --rate 2000/s \
                     --linger 2ms --warmup 0s --duration 200ms";

fn verified(share: ShareScript, more: &str) -> Measured {
    let script = Script { partitions: 1, store: true, share: Some(share), ..Script::default() };
    measure(&broker(script), &format!("{QUEUE} {more}"))
}

#[test]
fn a_healthy_group_accepts_every_record_and_measures_its_latency() {
    let m = verified(ShareScript::Sound, "");
    assert!(!m.has_failed(), "{:?} {:?}", m.audit, m.warnings());
    assert_eq!((m.audit.unwrap().found, m.stats.consumed_records), (400, 400));
    assert!(!m.stats.end_to_end.histogram().is_empty());
}

#[test]
fn a_record_that_is_skipped_or_whose_acceptance_is_refused_is_lost() {
    for (script, errors) in [(ShareScript::Skip, 0), (ShareScript::Refuse, 1)] {
        let m = verified(script, "");
        let audit = m.audit.as_ref().unwrap();
        assert!(m.has_failed() && audit.lost > 0 && audit.duplicated == 0, "{script:?}: {audit:?}");
        assert_eq!(m.stats.share.unwrap().acknowledge_errors.len(), errors);
    }
}

#[test]
fn a_delivery_after_a_confirmed_acceptance_is_a_duplicate() {
    let m = verified(ShareScript::Repeat, "");
    let audit = m.audit.as_ref().unwrap();
    assert!(m.has_failed() && audit.duplicated > 0 && audit.lost == 0, "{audit:?}");
}

#[test]
fn an_unconfirmed_acceptance_counts_once_the_start_offset_has_passed_it() {
    let m = verified(ShareScript::Disconnect, "--reconnect");
    assert!(!m.has_failed(), "{:?} {:?}", m.audit, m.warnings());
    assert!(m.stats.share.unwrap().unconfirmed > 0);
}

#[test]
fn a_broker_without_share_groups_is_refused() {
    let broker = broker(Script { partitions: 1, ..Script::default() });
    let error = run::measure(&options(&broker, QUEUE), &Arc::default(), None).unwrap_err().to_string();
    assert!(error.starts_with("--share-group needs a broker with share groups"), "{error}");
}

#[test]
fn contradictory_options_are_refused() {
    let is_valid = |options: &str| {
        let line = format!("thalweg-loadgen run --bootstrap-server localhost:9092 {options}");
        let command = Cli::try_parse_from(line.split(' ')).map(|cli| cli.command);
        matches!(command, Ok(Command::Run(options)) if options.traffic().is_ok())
    };
    assert!(is_valid("--share-group q --consumers 1 --share-max-records 9"));
    for options in ["--share-group q", "--share-group= --consumers 1", "--consumers 1 --share-max-records 9"]
    {
        assert!(!is_valid(options), "{options}");
    }
    for more in [
        "--from earliest --replay",
        "--transaction 5",
        "--partition-fetch-bytes 1KB",
        "--share-max-records 0",
    ] {
        assert!(!is_valid(&format!("--share-group q --consumers 1 {more}")), "{more}");
    }
}
