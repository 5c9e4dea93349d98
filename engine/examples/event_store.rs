//! An event store for accounts. Each account is a log of changes, and its balance is their sum.
//!
//! A transfer is one batch with an event for each account, so no crash creates or destroys money. Its appends expect the versions
//! that were checked, so concurrent transfers overdraw no account, without a lock.
//!
//! ```text
//! cargo run -p thalweg-engine --example event_store -- /tmp/bank deposit savings 100
//! cargo run -p thalweg-engine --example event_store -- /tmp/bank transfer savings rent 60 60
//! cargo run -p thalweg-engine --example event_store -- /tmp/bank history savings 0
//! ```

use std::process::ExitCode;

use thalweg_engine::{Engine, Error, LogHandle, Options, Record};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: event_store DIRECTORY (deposit ACCOUNT AMOUNT | transfer FROM TO AMOUNT... | history ACCOUNT SINCE_MS)";

fn event(change: i64) -> [Record; 1] {
    [Record::new(change.to_string())]
}

/// Passes the changes from `offset` on to `apply`. Returns the account's version, which is its end offset.
fn replay(account: &LogHandle, mut offset: u64, mut apply: impl FnMut(i64)) -> Result<u64> {
    loop {
        let events = account.read(offset, 1 << 20).wait()?;
        if events.is_empty() {
            return Ok(offset);
        }
        for event in &events {
            apply(str::from_utf8(event.value.as_deref().unwrap_or_default())?.parse()?);
        }
        offset = events.next_offset();
    }
}

/// Returns false if the balance is too low.
fn transfer(engine: &Engine, from: &LogHandle, to: &LogHandle, amount: i64) -> Result<bool> {
    let (mut balance, mut version) = (0, 0);
    loop {
        version = replay(from, version, |change| balance += change)?;
        if balance < amount {
            return Ok(false);
        }
        let mut batch = engine.batch();
        batch.append_at(from, version, event(-amount)).append(to, event(amount));
        match batch.commit().wait() {
            // Another transfer came first. Decide again once its event is readable.
            Err(Error::Conflict { .. }) => from.wait_for(version).wait()?,
            committed => return Ok(committed.map(|_| true)?),
        };
    }
}

/// Runs one transfer for each amount, all at the same time.
fn transfer_all(engine: &Engine, from: &LogHandle, to: &LogHandle, amounts: Vec<i64>) -> Result<()> {
    std::thread::scope(|scope| {
        let start = |amount| scope.spawn(move || transfer(engine, from, to, amount));
        for thread in amounts.into_iter().map(start).collect::<Vec<_>>() {
            let is_done = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            println!("{}", if is_done { "transferred" } else { "declined" });
        }
        Ok(())
    })
}

fn history(account: &LogHandle, since_ms: i64) -> Result<()> {
    let Some(offset) = account.offset_for_timestamp(since_ms).wait()? else { return Ok(()) };
    replay(account, offset, |change| println!("{change:+}")).map(drop)
}

fn parse_amount(text: &str) -> Result<i64> {
    Ok(text.parse::<u32>().map_err(|error| format!("{text} is not an amount: {error}"))?.into())
}

fn run(words: &[&str]) -> Result<()> {
    let [dir, command @ ("deposit" | "transfer" | "history"), account, rest @ ..] = words else {
        return Err(USAGE.into());
    };
    let engine = Engine::open(dir, Options::default())?;
    let account = engine.log(account, 0)?;
    match (*command, rest) {
        ("deposit", [amount]) => account.append(event(parse_amount(amount)?)).wait().map(drop)?,
        ("transfer", [to, amounts @ ..]) => {
            let amounts = amounts.iter().copied().map(parse_amount).collect::<Result<_>>()?;
            transfer_all(&engine, &account, &engine.log(to, 0)?, amounts)?;
        }
        ("history", [since_ms]) => history(&account, since_ms.parse()?)?,
        _ => return Err(USAGE.into()),
    }
    Ok(engine.close()?)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = run(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    outcome.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
