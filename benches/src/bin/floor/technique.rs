//! The io_uring techniques that the floor can switch on or off, to measure what each would save a broker.

use clap::{ArgAction, Args};

/// The command-line switches for the `io_uring` techniques.
#[derive(Debug, Clone, Copy, Args)]
#[command(next_help_heading = "io_uring techniques")]
pub struct Techniques {
    /// Keep only one commit in flight, and read from a connection only once all its responses are sent
    #[arg(long)]
    lockstep: bool,
    /// Keep one multishot receive per connection, which fills buffers from a provided buffer ring
    #[arg(long)]
    pub multishot: bool,
    /// Register the sockets, the journal file and the ring's own descriptor
    #[arg(long)]
    pub registered_files: bool,
    /// Register the buffers that the disk writes from
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub registered_buffers: bool,
    /// Link each send to the next receive, and do not wake up for a send that succeeds; implies --lockstep
    #[arg(long, conflicts_with = "multishot")]
    pub skip_send_completions: bool,
    /// Wait for this many completions at a time, but for no longer than --batch-wait-us if there is one (Linux 6.12)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub batch_completions: u16,
    /// The longest time that a completion waits for the others of its batch
    #[arg(long, default_value_t = 100, requires = "batch_completions", value_parser = clap::value_parser!(u32).range(1..))]
    pub batch_wait_us: u32,
}

impl Techniques {
    /// Without a send's completion, only the linked receive shows that its buffer is free, so no other may be in flight.
    pub fn is_lockstep(&self) -> bool {
        self.lockstep || self.skip_send_completions
    }
}
