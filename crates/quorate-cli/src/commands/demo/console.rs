//! The demo's console output: timestamped steps and progress bars.

use std::{
    collections::BTreeMap,
    fmt,
    io::{IsTerminal as _, Write},
    time::{Duration, Instant},
};

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use quorate::PeerId;

use crate::base::words;

/// Prints the steps as they happen, and shows progress bars during the catch-up.
#[derive(Debug)]
pub(crate) struct Console {
    started: Instant,
    /// Whether to write to stderr, because stdout is reserved for JSON.
    use_stderr: bool,
    bars: Option<Bars>,
}

/// A bar for the whole snapshot, and below it a bar for each provider.
#[derive(Debug)]
struct Bars {
    all: MultiProgress,
    whole: ProgressBar,
    lanes: BTreeMap<PeerId, ProgressBar>,
}

impl Console {
    /// Creates a console that writes to stdout, or to stderr with `use_stderr`.
    pub(crate) fn new(started: Instant, use_stderr: bool) -> Self {
        Self {
            started,
            use_stderr,
            bars: None,
        }
    }

    /// Prints a step with the time since the start.
    pub(crate) fn step(&self, step: impl AsRef<str>) {
        let line = format!(
            "{:>8.3} s  {}\n",
            self.started.elapsed().as_secs_f64(),
            step.as_ref()
        );
        self.write_above(&line);
    }

    /// Prints an indented detail of the previous step.
    pub(crate) fn detail(&self, detail: impl AsRef<str>) {
        let line = format!("            {}\n", detail.as_ref());
        self.write_above(&line);
    }

    /// Shows the progress of the catch-up, if stderr is a terminal.
    pub(crate) fn progress(&mut self, done: u64, total: u64) {
        if !std::io::stderr().is_terminal() {
            return;
        }
        let bars = self.bars.get_or_insert_with(|| {
            let target = ProgressDrawTarget::stderr_with_hz(20);
            let all = MultiProgress::with_draw_target(target);
            let whole = "            {bar:40} {human_pos}/{human_len} items, {rate}, {eta} left";
            Bars {
                whole: all.add(ProgressBar::new(total).with_style(styled(whole))),
                lanes: BTreeMap::new(),
                all,
            }
        });
        bars.whole.set_length(total);
        bars.whole.set_position(done);
    }

    /// Shows the items and bytes that were received from each provider, below the overall bar.
    pub(crate) fn lanes(&mut self, received: &BTreeMap<PeerId, (u64, u64)>) {
        let Some(bars) = &mut self.bars else { return };
        let total = bars.whole.length().unwrap_or(0);
        for (peer, (items, bytes)) in received {
            let lane = bars.lanes.entry(*peer).or_insert_with(|| {
                let lane = ProgressBar::new(total).with_prefix(format!("peer {}", peer.short()));
                let style = "            {bar:40} {prefix} sent {human_pos} items, {msg}";
                bars.all.add(lane.with_style(styled(style)))
            });
            lane.set_length(total);
            lane.set_message(words::size(*bytes));
            lane.set_position(*items);
        }
    }

    /// Removes the bars.
    pub(crate) fn end_progress(&mut self) {
        let Some(bars) = self.bars.take() else { return };
        for bar in bars.lanes.values().chain([&bars.whole]) {
            bar.finish_and_clear();
        }
    }

    /// Writes a line, above the bars if there are some.
    fn write_above(&self, line: &str) {
        match &self.bars {
            Some(bars) => bars.all.suspend(|| self.write(line)),
            None => self.write(line),
        }
    }

    fn write(&self, text: &str) {
        // A reader that has gone away is no reason to stop: the exit code still counts.
        if self.use_stderr {
            std::io::stderr()
                .write_all(text.as_bytes())
                .unwrap_or_default();
        } else {
            std::io::stdout()
                .write_all(text.as_bytes())
                .unwrap_or_default();
        }
    }
}

/// The style of a bar.
fn styled(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template);
    let style = style.map(|style| style.with_key("rate", whole_rate));
    style.unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// Formats a count with thousands separators.
pub(crate) fn count(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a duration in milliseconds or seconds.
pub(crate) fn span(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{:.0} ms", time.as_secs_f64() * 1e3)
    } else {
        format!("{:.2} s", time.as_secs_f64())
    }
}

/// Formats the rate of `n` events in `time`, per second.
pub(crate) fn rate(n: u64, time: Duration) -> String {
    let per_second = n as f64 / time.as_secs_f64().max(1e-6);
    format!("{}/s", count(per_second as u64))
}

/// Writes how many items come per second, without fractions of items.
fn whole_rate(state: &ProgressState, out: &mut dyn fmt::Write) {
    let rate = format!("{}/s", count(state.per_sec() as u64));
    // A failed write only leaves the rate out of the bar.
    out.write_str(&rate).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_readable() {
        assert_eq!(count(0), "0");
        assert_eq!(count(999), "999");
        assert_eq!(count(1_000), "1,000");
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(span(Duration::from_millis(312)), "312 ms");
        assert_eq!(rate(500, Duration::from_millis(250)), "2,000/s");
    }
}
