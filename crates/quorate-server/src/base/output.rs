//! Output of results, as text for people or as JSON for programs.

pub mod background;
pub mod log;

use std::io::{IsTerminal as _, Write as _};

use clap::{Args, ValueEnum};

pub use quorate_api::text::line;

/// The form of a command's result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    Table,
    /// One JSON object, on one line.
    Json,
    /// One JSON object per item, each on its own line.
    Jsonl,
}

/// Options of commands that print a result.
#[derive(Clone, Copy, Debug, Args)]
pub struct OutputArgs {
    /// The output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
    /// The same as --output json.
    #[arg(long, conflicts_with = "output")]
    json: bool,
    /// Print full ids instead of their first ten digits.
    #[arg(long)]
    pub full_ids: bool,
}

impl OutputArgs {
    /// Returns the requested format.
    pub fn format(self) -> Format {
        if self.json { Format::Json } else { self.output }
    }
}

/// Prints a result to stdout.
///
/// # Errors
/// The write failed. A closed pipe is not an error, because the reader wants no more output.
pub fn print(bytes: &[u8]) -> std::io::Result<()> {
    print_on(bytes).map(|_| ())
}

/// Like [`print()`], for streaming output. Returns false if the reader has closed the pipe.
pub fn print_on(bytes: &[u8]) -> std::io::Result<bool> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        printed => printed.map(|()| true),
    }
}

/// Writes a message to stderr, in the format of the [`log`]. A closed stderr is not an error.
pub fn say(what: impl std::fmt::Display) {
    if let Some(line) = log::message(&what.to_string()) {
        write_stderr(line);
    }
}

fn write_stderr(line: String) {
    match background::stderr() {
        Some(queue) => queue.push(line),
        None => write!(std::io::stderr().lock(), "{line}").unwrap_or_default(),
    }
}

/// Draws a progress line on stderr, over the previous one.
pub fn progress(how_far: impl std::fmt::Display) {
    write!(std::io::stderr().lock(), "\r{how_far} ").unwrap_or_default();
}

/// Returns true if stdout is a terminal.
pub fn is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Aligns rows in columns that are two spaces apart. Lines have no trailing spaces.
pub fn columns(rows: &[Vec<String>]) -> String {
    let wide = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..rows.iter().map(Vec::len).max().unwrap_or(0))
        .map(wide)
        .collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', width + 2 - cell.chars().count()));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let text = columns(&[row(["a", "long", "x"]), row(["bbb", "c", ""])]);
        assert_eq!(text, "a    long  x\nbbb  c\n");
        assert_eq!(columns(&[]), "");
    }
}
