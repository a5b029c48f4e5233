//! The Markdown table of results.

use crate::rows::Row;

#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) what: String,
    pub(crate) quorate: String,
    pub(crate) etcd: Option<String>,
    pub(crate) target: &'static str,
    /// The rise of Quorate's term during the joins.
    pub(crate) elections: u64,
}

pub(crate) fn print(lines: &[(Row, Line)]) {
    println!("| Row | What is measured | Quorate | etcd | Target | Elections |");
    println!("|---|---|---|---|---|---|");
    for (row, line) in lines {
        let (what, quorate, target) = (&line.what, &line.quorate, line.target);
        let (etcd, elections) = (line.etcd.as_deref().unwrap_or_default(), line.elections);
        println!("| `{row}` | {what} | {quorate} | {etcd} | {target} | {elections} |");
    }
}

/// Formats a figure, which is only a lower bound if its join missed the deadline.
pub(crate) fn figure(value: f64, is_finished: bool) -> String {
    if is_finished {
        format!("{value:.2}")
    } else {
        format!("unfinished at {value:.2}")
    }
}
