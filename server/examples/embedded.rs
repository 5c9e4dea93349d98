//! Starts temporary brokers to measure how long that takes, and then keeps one running until you press Enter.
//!
//! ```text
//! cargo run --release -p thalweg-server --example embedded -- num.partitions=3
//! ```

use std::error::Error;
use std::time::Instant;

use thalweg_server::{Broker, Config};

const STARTS: usize = 21;

fn main() -> Result<(), Box<dyn Error>> {
    let mut config = Config::temporary();
    for setting in std::env::args().skip(1) {
        let (key, value) = setting.split_once('=').ok_or("usage: embedded [KEY=VALUE]...")?;
        config = config.set(key, value);
    }

    let mut times = Vec::new();
    for _ in 0..STARTS {
        let began = Instant::now();
        let broker = Broker::start(config.clone())?;
        times.push(began.elapsed());
        broker.stop()?;
    }
    times.sort();
    println!("{STARTS} starts: median {:.1?}, slowest {:.1?}", times[STARTS / 2], times[STARTS - 1]);

    let broker = Broker::start(config)?;
    broker.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
    println!("bootstrap.servers={}\nPress Enter to stop the broker.", broker.bootstrap_servers());
    std::io::stdin().read_line(&mut String::new())?;
    Ok(broker.stop()?)
}
