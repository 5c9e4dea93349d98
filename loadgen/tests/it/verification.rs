//! `--verify` detects every injected fault, and reports none for an intact log.

use clap::Parser;

use super::pauses::skip_on_stall;
use super::{broker, measure, ms};
use thalweg_loadgen::audit::Audit;
use thalweg_loadgen::cli::{Cli, Command};
use thalweg_loadgen::fake_broker::{Fault, FaultKind, Script};
use thalweg_loadgen::verify;

const VERIFIED: &str = "--verify --acks 1 --record-size 100 --batch-bytes 1KB --in-flight 1 --rate 2000/s --linger 2ms \
                      --warmup 0s --duration 300ms";

fn script(fault: Option<Fault>) -> Script {
    Script { partitions: 2, store: true, fault, ..Script::default() }
}

/// The verification result, from concurrent consumers or from reading the log back afterwards.
fn verdict(kind: Option<FaultKind>, more: &str) -> Audit {
    let fault = kind.map(|k| Fault::new(k, 20));
    measure(&broker(script(fault)), &format!("{VERIFIED} {more}")).audit.unwrap()
}

#[test]
fn an_intact_log_verifies_with_every_codec_with_and_without_consumers() {
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        for consumers in [0, 2] {
            let a = verdict(None, &format!("--compression {codec} --consumers {consumers}"));
            assert!(a.is_clean() && a.found == 600, "{codec}, {consumers} consumers: {a:?}");
        }
    }
}

#[test]
fn each_injected_fault_is_found_and_named() {
    for consumers in ["--consumers 0", "--consumers 1"] {
        assert!(verdict(Some(FaultKind::Lose), consumers).lost > 0);
        assert!(verdict(Some(FaultKind::Duplicate), consumers).duplicated > 0);
        assert!(verdict(Some(FaultKind::Corrupt), consumers).corrupt > 0);
        let patched = verdict(Some(FaultKind::CorruptWithCrc), consumers);
        assert!(patched.corrupt == 1 && patched.lost == 1, "{patched:?}");
        assert!(verdict(Some(FaultKind::Misplace), consumers).misplaced > 0);
    }
}

#[test]
fn records_that_the_consumers_did_not_reach_fail_the_run_but_are_not_called_lost() {
    // This broker keeps no records, so its consumers never advance.
    let broker = broker(Script { store: false, ..script(None) });
    let m = measure(&broker, &format!("{VERIFIED} --consumers 1 --drain 1s"));
    assert!(
        m.audit.is_none() && m.failures().iter().any(|f| f.contains("could not be verified")),
        "{:?}",
        m.warnings()
    );
}

/// A fault in the first of several repeats must show in the final result.
#[test]
fn the_verification_results_of_all_repeats_are_summed() {
    let sound = verdict(None, "--repeats 2");
    assert!(sound.is_clean() && sound.found == 1200, "{sound:?}");
    let faulty = verdict(Some(FaultKind::Lose), "--repeats 2");
    assert!(faulty.lost > 0 && faulty.acknowledged == 1200, "{faulty:?}");
}

/// Each batch has one record. On a slow machine batch sizes would otherwise differ, and swapping two such
/// batches makes their offsets overlap, which also loses records.
#[test]
fn two_swapped_batches_are_detected() {
    let script = Script { partitions: 1, ..script(Some(Fault::new(FaultKind::Reorder, 20))) };
    let a = measure(&broker(script), &VERIFIED.replace("1KB", "200B")).audit.unwrap();
    assert!(a.reordered > 0 && a.moved > 0 && a.lost == 0, "{a:?}");
}

#[test]
fn a_ledger_is_checked_after_the_run() {
    let dir = tempfile::tempdir().unwrap();
    let ledger = dir.path().join("ledger");
    let clean = |fault| {
        let _absent_at_first = std::fs::remove_file(&ledger);
        let b = broker(script(fault));
        let line = format!("{} --ledger {}", VERIFIED.replace("--verify ", ""), ledger.display());
        // Two runs write to one ledger, and the verification must cover both.
        measure(&b, &line);
        measure(&b, &line);
        let args =
            ["x", "verify", "--bootstrap-server", &b.address.to_string(), "--ledger"].map(String::from);
        let args = args.into_iter().chain([ledger.display().to_string()]);
        let Command::Verify(options) = Cli::try_parse_from(args).unwrap().command else { panic!() };
        verify::verify(&options).unwrap()
    };
    assert!(clean(None));
    assert!(!clean(Some(Fault::new(FaultKind::Lose, 30))));
    assert!(!clean(Some(Fault::new(FaultKind::Duplicate, 30))));
}

#[test]
fn idempotent_producers_resend_after_disconnects_without_duplicates() {
    let script = Script { drop_every: 7, ..script(None) };
    let m = measure(
        &broker(script),
        &format!("{VERIFIED} --acks all --idempotent --duration 1s --drain 30s")
            .replace("--acks 1 ", "")
            .replace("--duration 300ms", ""),
    );
    let a = m.audit.clone().unwrap();
    assert!(m.stats.resent_batches > 3, "{}", m.stats.resent_batches);
    assert!(a.is_clean() && a.found == 2000 && a.unacknowledged_present == 0, "{a:?}");
}

#[test]
fn without_idempotence_nothing_is_sent_twice() {
    skip_on_stall(|| {
        let script = Script { drop_every: 7, delays: vec![ms(1)], ..script(None) };
        let m = measure(&broker(script), &format!("{VERIFIED} --reconnect"));
        let a = m.audit.clone().unwrap();
        assert!(m.stats.unknown_records > 0 && m.stats.reconnects > 0);
        assert!(a.is_clean() && a.unacknowledged_present == m.stats.unknown_records, "{a:?}");
    });
}

#[test]
fn the_records_of_another_run_are_foreign_and_not_unacknowledged() {
    let broker = broker(Script { partitions: 1, store: true, ..Script::default() });
    let line = "--verify --from earliest --record-size 100 --rate 100/s --warmup 0s --duration 200ms";
    let earlier = measure(&broker, line).stats.acked_records;
    let audit = measure(&broker, line).audit.unwrap();
    assert_eq!((audit.foreign, audit.unacknowledged_present, audit.is_clean()), (earlier, 0, true));
}
