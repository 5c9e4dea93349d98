//! Tests of sweeps whose broker misbehaves, or whose files have changed.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use thalweg_loadgen::fake_broker::Script;

const LOADGEN: &str = env!("CARGO_BIN_EXE_thalweg-loadgen");
/// The start of a broker program, which finds the address to listen on.
const PRELUDE: &str = r#"#!/bin/sh
[ "$1" = --version ] && exit
for setting; do
  case $setting in listeners=*) address=${setting#listeners=PLAINTEXT://} ;; esac
done
"#;

struct Ended {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

/// Sweeps in `directory`, with a broker program that ends in `script`.
fn sweep(directory: &Path, script: &str, options: &str) -> Ended {
    let program = directory.join("broker");
    if !program.exists() {
        fs::write(&program, format!("{PRELUDE}{}\n", script.replace("LOADGEN", LOADGEN))).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let line = format!("sweep --server-bin broker --out out --warmup 0 --duration 200ms --pause 0 {options}");
    let mut command = Command::new(LOADGEN);
    command.args(line.split(' ')).current_dir(directory).env("KAFKA_ADVERTISED_LISTENERS", "production");
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Ended { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

const HEALTHY: &str =
    r#"[ -z "$KAFKA_ADVERTISED_LISTENERS" ] && exec LOADGEN fake-broker --listen "$address""#;

#[test]
fn an_unclean_shutdown_costs_neither_the_answer_nor_the_report() {
    let directory = tempfile::tempdir().unwrap();
    let script = "trap 'exit 3' TERM\nLOADGEN fake-broker --listen \"$address\" &\nwait\nexit 3";
    let ended = sweep(directory.path(), script, "--rate 100/s --repeats 1");
    assert_eq!(ended.code, Some(1), "{}", ended.stderr);
    assert!(ended.stderr.contains("did not shut down cleanly"), "{}", ended.stderr);
    let report = directory.path().join("out/report.html");
    assert!(report.exists() && ended.stdout.ends_with("out/report.html\n"), "{}", ended.stdout);
    assert!(
        !ended.stdout.contains("warm-up and 200ms each"),
        "the plan comes before the answer: {}",
        ended.stdout
    );
}

#[test]
fn a_sweep_resumes_only_with_the_same_content_of_the_brokers_file() {
    let directory = tempfile::tempdir().unwrap();
    let with = |text: &str, repeats: u32| {
        fs::write(directory.path().join("tuned"), text).unwrap();
        sweep(directory.path(), HEALTHY, &format!("--server-config tuned --rate 100/s --repeats {repeats}"))
    };
    assert_eq!(with("durability=disk", 1).code, Some(0));
    assert_eq!(with("# A comment.\ndurability : disk", 2).code, Some(0));
    let refused = with("durability=os", 3);
    assert!(
        refused.code == Some(2) && refused.stderr.contains("the content of --server-config"),
        "{}",
        refused.stderr
    );
}

#[test]
fn only_tuning_values_of_the_brokers_file_are_stored_and_the_other_keys_are_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let file = "ldap.java.naming.security.credentials=hunter1\nlog.plugin.pin=hunter2\nssl.key.password=\nhunter3\n\
                max.connections.per.ip=2\nnum.shards=1\ndefault.replication.factor=3\n";
    fs::write(directory.path().join("production"), file).unwrap();
    let ended = sweep(directory.path(), HEALTHY, "--server-config production --rate 100/s --repeats 1");
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let out = directory.path().join("out");
    let entries = [out.clone(), out.join("results")].into_iter().flat_map(|it| fs::read_dir(it).unwrap());
    for path in entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        assert!(!fs::read_to_string(&path).unwrap().contains("hunter"), "{}", path.display());
    }
    let read = |name| fs::read_to_string(out.join(name)).unwrap();
    let result: serde_json::Value = serde_json::from_str(&read("results/001-1.json")).unwrap();
    let server = &result["sweep"]["server"];
    let withheld = [
        "ldap.java.naming.security.credentials",
        "log.plugin.pin",
        "max.connections.per.ip",
        "ssl.key.password",
    ];
    assert_eq!(server["withheld_keys"], serde_json::json!(withheld));
    assert_eq!(server["file_settings"]["num.shards"], "1");
    let log = read("sweep.log");
    assert!(log.contains("log.plugin.pin") && log.contains("default.replication.factor=1"), "{log}");
}

#[test]
fn fresh_keeps_the_earlier_results_if_the_broker_does_not_start() {
    let directory = tempfile::tempdir().unwrap();
    let script = format!("[ -e broken ] && exit 1\n{HEALTHY}");
    assert_eq!(sweep(directory.path(), &script, "--rate 100/s --repeats 1").code, Some(0));
    fs::write(directory.path().join("broken"), "").unwrap();
    let ended = sweep(directory.path(), &script, "--rate 200/s --repeats 1 --fresh");
    assert!(ended.code == Some(2) && ended.stderr.contains("results are kept"), "{}", ended.stderr);
    assert!(
        ["out/results/001-1.json", "out/report.html"].iter().all(|it| directory.path().join(it).exists())
    );
}

/// The program forwards its port to a broker that the sweep did not start, which advertises its own address.
#[test]
fn a_broker_that_advertises_another_address_gets_no_load() {
    let (other, directory) = (super::broker(Script::default()), tempfile::tempdir().unwrap());
    let address_file = directory.path().join("address");
    let (listened, target) = (address_file.clone(), other.address);
    std::thread::spawn(move || forward(&listened, target));
    let script = "echo \"$address\" >address.part && mv address.part address && exec sleep 100";
    let ended = sweep(directory.path(), script, "--repeats 2");
    assert_eq!(ended.code, Some(1), "{}", ended.stderr);
    assert!(ended.stdout.contains(&format!("its metadata lists {target}")), "{}", ended.stdout);
    assert!(ended.stdout.contains("would fail again"), "{}", ended.stdout);
    let log = fs::read_to_string(directory.path().join("out/sweep.log")).unwrap();
    assert_eq!(log.lines().count(), 1, "a run was started: {log}");
}

fn forward(address_file: &Path, target: std::net::SocketAddr) {
    while !address_file.exists() {
        std::thread::sleep(super::ms(10));
    }
    let listener = std::net::TcpListener::bind(fs::read_to_string(address_file).unwrap().trim()).unwrap();
    for client in listener.incoming() {
        let (client, broker) = (client.unwrap(), std::net::TcpStream::connect(target).unwrap());
        for (from, to) in [(&client, &broker), (&broker, &client)] {
            let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        }
    }
}

#[test]
fn a_rate_that_cannot_fit_on_the_disk_is_refused_before_a_broker_starts() {
    let directory = tempfile::tempdir().unwrap();
    let ended = sweep(directory.path(), ": >started", "--rate 100000TB/s");
    assert!(ended.code == Some(2) && ended.stderr.contains("has room for"), "{}", ended.stderr);
    assert!(!directory.path().join("started").exists());
}

#[test]
fn a_topic_that_cannot_be_deleted_is_named_and_costs_no_result() {
    let deletion_error = thalweg_loadgen::wire::error::TOPIC_DELETION_DISABLED;
    let broker = super::broker(Script { partitions: 1, deletion_error, ..Script::default() });
    let directory = tempfile::tempdir().unwrap();
    let line = format!(
        "sweep --bootstrap-server {} --rate 100/s --warmup 0 --duration 200ms --repeats 1 --out .",
        broker.address
    );
    let ended = Command::new(LOADGEN).args(line.split(' ')).current_dir(&directory).output().unwrap();
    assert!(directory.path().join("results/001-1.json").exists(), "{ended:?}");
    assert!(String::from_utf8_lossy(&ended.stdout).contains("could not be deleted"), "{ended:?}");
}
