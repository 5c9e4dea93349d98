//! `RequestMetrics`: requests by API and version, and their total time.
//!
//! The time ends when the response is ready. Kafka's phases of it (queues, local and remote time) do not exist here.

use thalweg_statistics::{RequestCounts, RequestKind};

use super::samples;
use crate::exposition::{Exposition, Kind};
use crate::view::View;

/// The quantiles, each with the JMX exporter's spelling of its label.
const QUANTILES: [(&str, f64); 6] =
    [("0.50", 0.5), ("0.75", 0.75), ("0.95", 0.95), ("0.98", 0.98), ("0.99", 0.99), ("0.999", 0.999)];

pub(super) fn write(out: &mut Exposition, view: &View<'_>) {
    let requests = of_all_shards(view);
    let mut family = out.family(
        Kind::Counter,
        "kafka_network_requestmetrics_requests_total",
        "Requests by API and version.",
    );
    for (request, counts) in &requests {
        for (version, count) in counts.started.iter().enumerate().filter(|(_, count)| **count > 0) {
            family.sample(&[("request", request), ("version", &version.to_string())], count);
        }
    }
    let help = "Time until the response is ready, in milliseconds, weighted towards the last minutes.";
    let mut family = out.family(Kind::Gauge, "kafka_network_requestmetrics_totaltimems", help);
    for (request, counts) in &requests {
        for (quantile, fraction) in QUANTILES {
            let micros = counts.latency.quantile(fraction).as_micros();
            let millis = format_args!("{}.{:03}", micros / 1000, micros % 1000);
            family.sample(&[("request", request), ("quantile", quantile)], millis);
        }
    }
    for name in [
        "kafka_network_requestmetrics_totaltimems_count",
        "kafka_network_requestmetrics_totaltimems_count_total",
    ] {
        let mut family = out.family(Kind::Counter, name, "Completed requests.");
        requests
            .iter()
            .for_each(|(request, counts)| family.sample(&[("request", request)], counts.completed));
    }
}

/// Every API that this broker offers, also before its first request.
fn of_all_shards(view: &View<'_>) -> Vec<(&'static str, RequestCounts)> {
    let offered = samples(view).take(1).flat_map(|sample| sample.offered_apis.iter());
    let apis = offered.map(|api| (api.name, RequestKind::Api(api.key)));
    let fetches =
        [("FetchConsumer", RequestKind::FetchConsumer), ("FetchFollower", RequestKind::FetchFollower)];
    let sum = |(name, kind)| {
        let mut sum = RequestCounts::default();
        samples(view).filter_map(|sample| sample.requests.get(kind)).for_each(|counts| sum += counts);
        (name, sum)
    };
    apis.chain(fetches).map(sum).collect()
}
