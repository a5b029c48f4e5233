//! Terminal input and output.
//!
//! Typed lines stay on the screen as typed. Replicated messages have a time and a name, and appear
//! in the same order for every user. Status lines start with two dashes.

use std::io::BufRead as _;

use chrono::{DateTime, Local};
use tokio::sync::mpsc;

use super::room::{Person, Said, What};

/// The most input lines that are buffered.
const TYPED: usize = 16;

/// The longest name, in characters.
const NAME: usize = 24;

/// A parsed line of input.
#[derive(Debug)]
pub(crate) enum Line {
    /// A message to send.
    Said(String),
    /// Lists the people in the room.
    Who,
    /// Leaves the chat. End of input and Ctrl-C do the same.
    Quit,
    /// An unknown command.
    Unknown(String),
}

/// Reads standard input on its own thread, because that read cannot be cancelled and must not block
/// the shutdown.
pub(crate) fn lines() -> mpsc::Receiver<Line> {
    let (typed, lines) = mpsc::channel(TYPED);
    let interrupted = typed.clone();
    tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            // The send fails only if the program is already exiting.
            drop(interrupted.send(Line::Quit).await);
        }
    });
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let Some(line) = parse(&line) else { continue };
            if typed.blocking_send(line).is_err() {
                return;
            }
        }
        drop(typed.blocking_send(Line::Quit));
    });
    lines
}

fn parse(line: &str) -> Option<Line> {
    let line = line.trim();
    Some(match line {
        "" => return None,
        "/quit" => Line::Quit,
        "/who" => Line::Who,
        command if command.starts_with('/') => Line::Unknown(command.to_owned()),
        text => Line::Said(text.to_owned()),
    })
}

/// Validates the name of a person or a room.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_alphanumeric() || ['-', '_', '.'].contains(&c);
    if text.is_empty() || text.chars().count() > NAME || !text.chars().all(fits) {
        return Err(format!(
            "1 to {NAME} letters, digits, dashes, dots and underscores"
        ));
    }
    Ok(text.to_owned())
}

/// Prints a status line.
pub(crate) fn note(text: &str) {
    println!("-- {text}");
}

/// Prints a message.
pub(crate) fn show(said: &Said) {
    let (time, name) = (clock(said.at), clean(&said.name));
    match &said.what {
        What::Said(text) => println!("{time} {name}: {}", clean(text)),
        What::Came => println!("{time} {name} came"),
        What::Left => println!("{time} {name} left"),
    }
}

/// Prints the people in the room.
pub(crate) fn list(people: &[(Person, Option<i64>)]) {
    for (person, silent) in people {
        let (name, since) = (clean(&person.name), clock(person.since));
        match silent {
            None => note(&format!("{name}, since {since}")),
            Some(silent) => {
                let silent = clock(*silent);
                note(&format!("{name}, since {since}, silent since {silent}"));
            }
        }
    }
}

fn clock(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).map_or_else(
        || "--:--".to_owned(),
        |time| time.with_timezone(&Local).format("%H:%M").to_string(),
    )
}

/// Removes control characters, because other peers wrote the text.
fn clean(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Line, clean, name, parse};

    #[test]
    fn lines_are_told_apart() {
        assert!(parse("  ").is_none());
        assert!(matches!(parse("/quit "), Some(Line::Quit)));
        assert!(matches!(parse("/who"), Some(Line::Who)));
        assert!(matches!(parse("/when"), Some(Line::Unknown(command)) if command == "/when"));
        assert!(matches!(parse(" so /who"), Some(Line::Said(text)) if text == "so /who"));
    }

    #[test]
    fn what_others_write_moves_no_cursor() {
        assert_eq!(clean("a\u{1b}[2J\u{7}b\tc"), "a[2Jbc");
        assert!(name("ada.l-1").is_ok());
        for wrong in ["", "a b", "a\n", "abcdefghijklmnopqrstuvwxy"] {
            assert!(name(wrong).is_err(), "{wrong:?}");
        }
    }
}
