//! Terminal input and output.
//!
//! Typed lines stay on the screen as typed. Replicated messages have a time and a name, and appear
//! in the same order for every user. Status lines start with two dashes.

use std::io::BufRead as _;

use chrono::{DateTime, Local};
use tokio::sync::mpsc;

use super::room::{Content, Message, Presence};

/// The most input lines that are buffered.
const MAX_BUFFERED_LINES: usize = 16;

/// The longest name, in characters.
const MAX_NAME_CHARS: usize = 24;

/// A parsed line of input.
#[derive(Debug)]
pub(crate) enum Line {
    /// A message to send.
    Text(String),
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
    let (sender, lines) = mpsc::channel(MAX_BUFFERED_LINES);
    let interrupted = sender.clone();
    tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            // The send fails only if the program is already exiting.
            drop(interrupted.send(Line::Quit).await);
        }
    });
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let Some(line) = parse(&line) else { continue };
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
        drop(sender.blocking_send(Line::Quit));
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
        text => Line::Text(text.to_owned()),
    })
}

/// Validates the name of a person or a room.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_alphanumeric() || ['-', '_', '.'].contains(&c);
    if text.is_empty() || text.chars().count() > MAX_NAME_CHARS || !text.chars().all(is_allowed) {
        return Err(format!(
            "1 to {MAX_NAME_CHARS} letters, digits, dashes, dots and underscores"
        ));
    }
    Ok(text.to_owned())
}

/// Prints a status line.
pub(crate) fn print_status(text: &str) {
    println!("-- {text}");
}

/// Prints a message.
pub(crate) fn print_message(message: &Message) {
    let time = format_time(message.sent_at);
    let name = sanitize(&message.name);
    match &message.content {
        Content::Text(text) => println!("{time} {name}: {}", sanitize(text)),
        Content::Joined => println!("{time} {name} joined"),
        Content::Left => println!("{time} {name} left"),
    }
}

/// Prints the people in the room.
pub(crate) fn print_people(people: &[Presence]) {
    for presence in people {
        let name = sanitize(&presence.person.name);
        let mut line = format!("{name}, since {}", format_time(presence.person.joined_at));
        if let Some(since) = presence.unreachable_since {
            line += &format!(", unreachable since {}", format_time(since));
        }
        print_status(&line);
    }
}

fn format_time(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).map_or_else(
        || "--:--".to_owned(),
        |time| time.with_timezone(&Local).format("%H:%M").to_string(),
    )
}

/// Removes control characters, because other peers wrote the text.
fn sanitize(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Line, name, parse, sanitize};

    #[test]
    fn commands_and_text_are_parsed() {
        assert!(parse("  ").is_none());
        assert!(matches!(parse("/quit "), Some(Line::Quit)));
        assert!(matches!(parse("/who"), Some(Line::Who)));
        assert!(matches!(parse("/when"), Some(Line::Unknown(command)) if command == "/when"));
        assert!(matches!(parse(" so /who"), Some(Line::Text(text)) if text == "so /who"));
    }

    #[test]
    fn control_characters_are_removed_and_names_are_validated() {
        assert_eq!(sanitize("a\u{1b}[2J\u{7}b\tc"), "a[2Jbc");
        assert!(name("ada.l-1").is_ok());
        for wrong in ["", "a b", "a\n", "abcdefghijklmnopqrstuvwxy"] {
            assert!(name(wrong).is_err(), "{wrong:?}");
        }
    }
}
