//! Checks the model against real controllers. Scripted brokers write a transcript of all responses and records, and the
//! model's has to equal the one that three controllers of Kafka 4.4.0 produced.

mod admin;
mod broker;
mod driver;
mod observer;
mod script;
mod target;
mod walk;

use self::driver::Driver;
use self::target::{Kafka, Model, Target};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kafka-4.4.0.txt");

fn transcript(target: Box<dyn Target>) -> String {
    let driver = &mut Driver::connect(target);
    script::registration(driver);
    admin::topics(driver);
    admin::settings(driver);
    script::alter_partition(driver);
    script::controlled_shutdown(driver);
    script::eligible_leaders(driver);
    script::directories(driver);
    admin::reassignments(driver);
    walk::run(driver, true);
    observer::fetches(driver);
    observer::snapshot(driver);
    observer::failover(driver);
    walk::run(driver, false);
    script::unregistration(driver);
    script::cleared_elr(driver);
    driver.lines.join("\n") + "\n"
}

fn assert_recorded(found: &str) {
    let recorded = std::fs::read_to_string(RECORDED).expect("the recorded transcript");
    let (recorded, found): (Vec<_>, Vec<_>) = (recorded.lines().collect(), found.lines().collect());
    let differs = |at: &usize| recorded.get(*at) != found.get(*at);
    let Some(at) = (0..recorded.len().max(found.len())).find(differs) else { return };
    let near = |lines: &[&str]| lines[at.saturating_sub(3)..lines.len().min(at + 3)].join("\n");
    panic!("line {} differs. Recorded:\n{}\n\nFound:\n{}", at + 1, near(&recorded), near(&found));
}

#[test]
fn the_model_produces_kafkas_responses_and_records() {
    assert_recorded(&transcript(Box::new(Model::start())));
}

/// With `THALWEG_RECORD=1`, this test replaces the recorded transcript, which is needed after a script changes.
#[test]
#[ignore = "starts three real controllers, and takes two minutes"]
fn real_controllers_produce_the_recorded_transcript() {
    let found = transcript(Box::new(Kafka::start()));
    if std::env::var_os("THALWEG_RECORD").is_some() {
        std::fs::write(RECORDED, &found).expect("the transcript can be written");
    }
    assert_recorded(&found);
}
