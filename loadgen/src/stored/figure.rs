//! The figures of a point that `compare` tests and CSV exports.

use clap::ValueEnum;

use super::{Point, Sample};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Figure {
    /// Records per second that were acknowledged, or with --search-max sustained
    Throughput,
    /// Records per second that were consumed
    Consumed,
    P50,
    P99,
    #[value(name = "p99.9")]
    P999,
    EndToEndP99,
    CpuPerGb,
    CpuPerRecord,
    /// The brokers' peak resident memory
    Memory,
}

impl Figure {
    /// With its unit.
    pub fn name(self) -> &'static str {
        match self {
            Self::Throughput => "records/s",
            Self::Consumed => "consumed records/s",
            Self::P50 => "p50 us",
            Self::P99 => "p99 us",
            Self::P999 => "p99.9 us",
            Self::EndToEndP99 => "end to end p99 us",
            Self::CpuPerGb => "server CPU s/GB",
            Self::CpuPerRecord => "server CPU us/record",
            Self::Memory => "server memory, peak",
        }
    }

    pub fn is_higher_better(self) -> bool {
        matches!(self, Self::Throughput | Self::Consumed)
    }

    /// The step to which it is rounded; 0 if it is not.
    pub fn resolution(self) -> f64 {
        f64::from(matches!(self, Self::P50 | Self::P99 | Self::P999 | Self::EndToEndP99))
    }

    pub fn of(self, point: &Point) -> Option<Sample> {
        match self {
            Self::Throughput => point.sample("/records_per_second"),
            Self::Consumed => point.sample("/consumed_records_per_second"),
            Self::P50 => point.percentile("latency", 50.0),
            Self::P99 => point.percentile("latency", 99.0),
            Self::P999 => point.percentile("latency", 99.9),
            Self::EndToEndP99 => point.percentile("end_to_end", 99.0),
            Self::CpuPerGb => point.sample("/server_cpu_seconds_per_gb"),
            Self::CpuPerRecord => point.sample("/server_cpu_us_per_record"),
            Self::Memory => point.sample("/server_resident_bytes_peak"),
        }
    }
}
