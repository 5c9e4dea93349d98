//! A load that imitates an application, and `fit`.

use std::process::Command as Program;

use serde_json::Value;
use thalweg_loadgen::cli::{Acks, Cli, Command, RunOptions};
use thalweg_loadgen::compress::Codec;
use thalweg_loadgen::consumer::Assignor;
use thalweg_loadgen::fake_broker::Script;

use super::{broker, measure, ms};

fn storing(partitions: u32) -> Script {
    Script { partitions, store: true, ..Script::default() }
}

#[test]
fn a_consumer_processes_one_record_at_a_time_and_the_wait_counts_in_the_end_to_end_latency() {
    for keyed in ["", "--keyed"] {
        let line = format!(
            "--consumers 1 --processing-time 10ms --record-size 100 --rate 200/s --warmup 0s --duration 1s {keyed}"
        );
        let m = measure(&broker(storing(4)), &line);
        assert!((1..=100).contains(&m.stats.window_consumed_records), "{}", m.stats.window_consumed_records);
        assert_eq!(m.consumer_busy, Some(m.stats.window_consumed_records as f64 / 100.0));
        assert!(m.stats.end_to_end.histogram().len() >= 199);
        assert!(m.stats.end_to_end.percentile(100.0) >= 1_000_000, "the last record waits for 199 others");
    }
}

#[test]
fn a_burst_sends_the_records_of_the_mean_rate() {
    let m = measure(
        &broker(storing(1)),
        "--consumers 1 --rate 1000/s --burst 10x:100ms/500ms --record-size 100 --warmup 0s --duration 1s",
    );
    assert_eq!([m.stats.acked_records, m.stats.consumed_records], [1000, 1000]);
}

fn with_files(producer: &[u8], consumer: &[u8], more: &str) -> Result<(RunOptions, String), String> {
    let dir = tempfile::tempdir().unwrap();
    let mut line = format!("thalweg-loadgen run --bootstrap-server x:1 --consumers 1 {more}");
    for (name, text) in [("producer", producer), ("consumer", consumer)] {
        std::fs::write(dir.path().join(name), text).unwrap();
        line += &format!(" --{name}-config {}", dir.path().join(name).display());
    }
    let (cli, notes) =
        Cli::read(line.split_whitespace().map(Into::into).collect(), "").map_err(|e| e.to_string())?;
    let Command::Run(run) = cli.command else { panic!("{line}") };
    run.traffic().map(|_| (*run, notes.join("\n")))
}

#[test]
fn an_applications_files_replace_the_defaults_and_its_group_is_not_joined() {
    let producer = b"\xef\xbb\xbfbatch.size=65536 \r\nlinger.ms: 20\r\ncompression.type=LZ4\r\nbuffer.memory=2000000\r\nssl.key.password=secret\r\n";
    let consumer = b"group.id=billing\nfetch.min.bytes=5000\nmax.partition.fetch.bytes=70000\n";
    let (run, notes) = with_files(producer, consumer, "--linger 1ms --keyed").unwrap();
    assert_eq!(
        (run.batch_bytes, run.linger, run.compression, run.buffer_bytes),
        (65536, ms(1), Codec::Lz4, 2_000_000)
    );
    assert_eq!(
        (run.idempotent, run.commit, &run.group, run.commit_interval),
        (true, true, &None, Some(ms(5000)))
    );
    let traffic = run.traffic().unwrap();
    assert_eq!(
        (traffic.fetch_min_bytes, traffic.fetch_max_wait_ms, traffic.partition_fetch_bytes),
        (5000, 500, 70000)
    );
    assert!(notes.contains("no effect: ssl.key.password") && !notes.contains("secret"), "{notes}");
}

#[test]
fn an_applications_producer_batches_as_javas_does_also_without_keys() {
    let is_sticky = |more| with_files(b"", b"", more).unwrap().0.keyed_settings().map(|it| it.is_sticky);
    assert_eq!(["", "--keyed", "--transaction 5"].map(is_sticky), [Some(true), Some(false), None]);
    let load = "--sticky --verify --consumers 1 --record-size 100 --rate 2000/s --warmup 0s --duration 200ms --drain 60s";
    let audit = measure(&broker(storing(4)), load).audit.unwrap();
    assert!(audit.is_clean() && audit.found == 400, "{audit:?}");
}

#[test]
fn an_application_that_commits_by_itself_commits_all_the_time() {
    let (run, _) = with_files(b"", b"group.id=billing\nenable.auto.commit=false", "").unwrap();
    assert_eq!(run.effective_commit_interval(), Some(ms(0)));
}

#[test]
fn consumers_are_assigned_as_the_applications_are() {
    let java = "partition.assignment.strategy=org.apache.kafka.clients.consumer";
    for (text, assignor) in [
        (String::new(), Assignor::Range),
        (format!("{java}.RangeAssignor , other"), Assignor::Range),
        (format!("{java}.CooperativeStickyAssignor"), Assignor::RoundRobin),
        ("group.protocol=consumer".into(), Assignor::RoundRobin),
        ("group.protocol=consumer\ngroup.remote.assignor=range".into(), Assignor::Range),
    ] {
        assert_eq!(
            with_files(b"", text.as_bytes(), "").unwrap().0.effective_assignor(),
            Some(assignor),
            "{text}"
        );
    }
}

#[test]
fn a_producer_is_idempotent_when_javas_is() {
    let read =
        |text: &str, more| with_files(text.as_bytes(), b"", more).map(|(run, _)| (run.idempotent, run.acks));
    assert_eq!(read("acks=1", ""), Ok((false, Acks::Leader)));
    assert_eq!(read("acks=1", "--acks all"), Ok((true, Acks::All)));
    for text in ["retries=0", "enable.idempotence=false", "max.in.flight.requests.per.connection=6"] {
        assert_eq!(read(text, ""), Ok((false, Acks::All)), "{text}");
    }
    assert!(read("acks=1\nenable.idempotence=true", "").unwrap_err().contains("need --acks all"));
    assert!(read("transactional.id=pay", "").unwrap_err().contains("add --transaction"));
    assert_eq!(read("transactional.id=pay", "--transaction 10"), Ok((true, Acks::All)));
    assert!(read("batch.size=16k", "").unwrap_err().contains("batch.size must be a whole number"));
}

#[test]
fn fit_does_not_pass_a_rate_that_the_consumers_cannot_process() {
    let (fake, dir) = (broker(storing(2)), tempfile::tempdir().unwrap());
    let file = dir.path().join("fit.json");
    let fit = |more: &str| {
        let line = format!("fit --bootstrap-server {} --partitions 2 --retention 1h {more}", fake.address);
        Program::new(env!("CARGO_BIN_EXE_thalweg-loadgen"))
            .args(line.split(' '))
            .arg("--json")
            .arg(&file)
            .output()
            .unwrap()
    };
    let refused = fit("--rate 1/s --topic orders");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("does not take --topic"), "{refused:?}");

    let generated =
        fit("--rate 400/s --record-size 100 --compression lz4 --warmup 0s --duration 300ms --max-bytes 50KB");
    assert!(
        String::from_utf8_lossy(&generated.stdout).contains("undecided: generated values"),
        "{generated:?}"
    );

    let sample = dir.path().join("one.json");
    std::fs::write(&sample, "{}").unwrap();
    let brief = "--rate 400/s --compression lz4 --linger 100ms --warmup 0s --duration 300ms --max-bytes 10KB";
    let repeated = fit(&format!("{brief} --payload-file {}", sample.display()));
    assert!(String::from_utf8_lossy(&repeated.stdout).contains("use a larger sample"), "{repeated:?}");

    // The budget ends the search early.
    let done = fit(
        "--rate 400/s --record-size 100 --consumers 1 --processing-time 10ms --warmup 500ms --duration 1s --drain 1s --max-bytes 200KB",
    );
    let answer = serde_json::from_slice::<Value>(&std::fs::read(&file).unwrap()).unwrap()["fit"].take();
    assert!(answer["headroom"].as_f64().unwrap() <= 0.3 && answer["stopped"].is_string(), "{answer:#}");
    assert_ne!(done.status.code(), Some(0), "{done:?}");
    assert_eq!(answer["search"]["probes"][0]["sustained"], false);
    let report =
        Program::new(env!("CARGO_BIN_EXE_thalweg-loadgen")).arg("report").arg(&file).output().unwrap();
    assert!(String::from_utf8_lossy(&report.stdout).contains("Headroom:"), "{report:?}");
    let sheet = dir.path().join("fit.xlsx");
    let refused = Program::new(env!("CARGO_BIN_EXE_thalweg-loadgen"))
        .arg("report")
        .arg(&file)
        .arg("--out")
        .arg(&sheet)
        .output()
        .unwrap();
    assert!(refused.status.code() == Some(2) && !sheet.exists(), "{refused:?}");
}
