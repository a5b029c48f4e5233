//! The result of a benchmark, as JSON and as text with a latency histogram.

use hdrhistogram::Histogram;
use indicatif::HumanCount;
use quorate_client::unstable::endpoint::Endpoint;
use serde::Serialize;

use crate::base::words;

use super::{
    args::{BenchArgs, Workload},
    load::Samples,
};

/// The columns of the longest bar.
const BAR: u64 = 40;

/// The upper bounds of the buckets in one decade, in tenths.
const BOUNDS: [u64; 6] = [10, 15, 20, 30, 50, 70];

/// The result of a run.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    workload: Workload,
    peers: Vec<String>,
    connections: u64,
    prefix: String,
    keys: u64,
    value_bytes: u64,
    seconds: f64,
    interrupted: bool,
    /// Successful requests.
    requests: u64,
    per_second: f64,
    errors: u64,
    put: Option<Method>,
    get: Option<Method>,
}

/// The successful requests of one HTTP method.
#[derive(Debug, Serialize)]
struct Method {
    requests: u64,
    per_second: f64,
    latency_us: Latency,
    histogram: Vec<Bucket>,
}

#[derive(Debug, Serialize)]
struct Latency {
    min: u64,
    mean: u64,
    p50: u64,
    p90: u64,
    p99: u64,
    p999: u64,
    max: u64,
}

/// The requests that took at most `le_us`, and longer than the previous bucket's bound.
#[derive(PartialEq, Debug, Serialize)]
struct Bucket {
    le_us: u64,
    count: u64,
}

impl Report {
    pub(super) fn new(
        args: &BenchArgs,
        prefix: &str,
        peers: &[Endpoint],
        samples: &Samples,
    ) -> Self {
        let seconds = samples.elapsed.as_secs_f64();
        let requests = samples.puts.len() + samples.gets.len();
        Self {
            workload: args.workload,
            peers: peers.iter().map(ToString::to_string).collect(),
            connections: args.connections,
            prefix: prefix.to_owned(),
            keys: args.keys,
            value_bytes: args.value_size,
            seconds,
            interrupted: samples.interrupted,
            requests,
            per_second: requests as f64 / seconds,
            errors: samples.errors,
            put: Method::new(&samples.puts, seconds),
            get: Method::new(&samples.gets, seconds),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!(
            "{} requests in {:.2} s{}: {} requests/s, {}/s of values, {}\n",
            HumanCount(self.requests),
            self.seconds,
            if self.interrupted {
                " (interrupted)"
            } else {
                ""
            },
            HumanCount(self.per_second.round() as u64),
            words::size((self.per_second * self.value_bytes as f64) as u64),
            words::count(self.errors, "error"),
        );
        for (name, method) in [("PUT", &self.put), ("GET", &self.get)] {
            text.extend(method.as_ref().map(|method| method.text(name)));
        }
        text
    }
}

impl Method {
    fn new(latencies: &Histogram<u64>, seconds: f64) -> Option<Self> {
        (!latencies.is_empty()).then(|| Self {
            requests: latencies.len(),
            per_second: latencies.len() as f64 / seconds,
            latency_us: Latency {
                min: latencies.min(),
                mean: latencies.mean().round() as u64,
                p50: latencies.value_at_quantile(0.5),
                p90: latencies.value_at_quantile(0.9),
                p99: latencies.value_at_quantile(0.99),
                p999: latencies.value_at_quantile(0.999),
                max: latencies.max(),
            },
            histogram: buckets(latencies),
        })
    }

    fn text(&self, name: &str) -> String {
        let latency = &self.latency_us;
        let mut text = format!(
            "\n{name}: {} requests/s\n  latency: p50 {}, p90 {}, p99 {}, p99.9 {}, max {}\n",
            HumanCount(self.per_second.round() as u64),
            time(latency.p50),
            time(latency.p90),
            time(latency.p99),
            time(latency.p999),
            time(latency.max),
        );
        let most = self.histogram.iter().map(|bucket| bucket.count).max();
        let most = most.unwrap_or(1);
        let width = HumanCount(most).to_string().len();
        for Bucket { le_us, count } in &self.histogram {
            let line = format!(
                "  <= {:>7}  {:>width$}  {:5.1}%  {}",
                time(*le_us),
                HumanCount(*count).to_string(),
                *count as f64 * 100.0 / self.requests as f64,
                "#".repeat((count * BAR / most) as usize),
            );
            text += line.trim_end();
            text.push('\n');
        }
        text
    }
}

/// Counts the latencies in logarithmic buckets, from the fastest request to the slowest.
fn buckets(latencies: &Histogram<u64>) -> Vec<Bucket> {
    let decades = (0..18).map(|exponent| 10_u64.pow(exponent));
    let mut bounds = decades.flat_map(|decade| BOUNDS.map(|tenths| tenths * decade));
    let mut buckets: Vec<Bucket> = Vec::new();
    for recorded in latencies.iter_recorded() {
        let latency = latencies.lowest_equivalent(recorded.value_iterated_to());
        while buckets.last().is_none_or(|last| last.le_us < latency)
            && let Some(le_us) = bounds.next()
        {
            buckets.push(Bucket { le_us, count: 0 });
        }
        if let Some(last) = buckets.last_mut() {
            last.count += recorded.count_at_value();
        }
    }
    buckets.into_iter().skip_while(|it| it.count == 0).collect()
}

/// Shows microseconds with at most three significant digits.
fn time(micros: u64) -> String {
    let (value, unit) = match micros {
        0..1_000 => return format!("{micros} us"),
        1_000..1_000_000 => (micros as f64 / 1e3, "ms"),
        _ => (micros as f64 / 1e6, "s"),
    };
    let scale = match value {
        ..10.0 => 100.0,
        ..100.0 => 10.0,
        _ => 1.0,
    };
    format!("{} {unit}", (value * scale).round() / scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_histogram_spans_the_fastest_and_the_slowest_request() {
        let mut latencies = Samples::default().puts;
        for (latency, count) in [(650, 1), (1_000, 2), (1_001, 4), (2_900, 1)] {
            latencies.record_n(latency, count).unwrap();
        }
        let text = Method::new(&latencies, 2.0).unwrap().text("PUT");
        let wanted = "
PUT: 4 requests/s
  latency: p50 1 ms, p90 2.9 ms, p99 2.9 ms, p99.9 2.9 ms, max 2.9 ms
  <=  700 us  1   12.5%  ##########
  <=    1 ms  2   25.0%  ####################
  <=  1.5 ms  4   50.0%  ########################################
  <=    2 ms  0    0.0%
  <=    3 ms  1   12.5%  ##########
";
        assert_eq!(text, wanted);
    }
}
