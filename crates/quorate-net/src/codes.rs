//! The QUIC close codes of links, and the messages that describe them.
//!
//! Both directions use one table. The numbers of the core's [`CloseCode`] are sent unchanged. Code
//! 0 belongs to iroh, which uses it when an endpoint or a connection's last handle is dropped. The
//! transport's own codes start at [`OWN`], because the core does not know them.

use iroh::endpoint::{ConnectionError, VarInt};
use quorate_core::{CloseCode, Lane};

use crate::limits::REASON;

/// First number of the transport's own codes.
const OWN: u32 = 64;

/// The reason for closing a link: a decision of the core, or one of the transport.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Closing {
    /// A reason that the core knows.
    Core(CloseCode),
    /// Too many connections are unauthenticated.
    Crowded,
    /// A local task failed. The peer is not at fault.
    Internal,
    /// The link is aborted without a reason, as by a network failure or a crash.
    Aborted,
}

impl Closing {
    /// Returns the QUIC close code that is sent to the peer.
    pub(crate) fn number(self) -> VarInt {
        VarInt::from_u32(match self {
            Self::Core(code) => code as u32,
            Self::Crowded => OWN,
            Self::Internal => OWN + 1,
            Self::Aborted => OWN + 2,
        })
    }

    /// Returns the core's code, or `None` for one of the transport's own.
    pub(crate) fn core(self) -> Option<CloseCode> {
        match self {
            Self::Core(code) => Some(code),
            Self::Crowded | Self::Internal | Self::Aborted => None,
        }
    }
}

/// Describes the end of a connection. Returns the core's code if the peer sent one, and a message
/// for users.
pub(crate) fn read(error: &ConnectionError) -> (Option<CloseCode>, String) {
    let ConnectionError::ApplicationClosed(close) = error else {
        return (None, lost(error));
    };
    decode_close(close.error_code, &String::from_utf8_lossy(&close.reason))
}

/// Decodes the close code and the text that the peer sent. Returns the core's code if it is one,
/// and a message for users.
pub(crate) fn decode_close(number: VarInt, text: &str) -> (Option<CloseCode>, String) {
    let number = u32::try_from(number.into_inner()).unwrap_or(u32::MAX);
    let code = CloseCode::from_number(number);
    let reason = match (code, number) {
        _ if !text.is_empty() => format!("the peer closed the link: {text}"),
        (Some(code), _) => format!("the peer closed the link: {}", code.reason()),
        (None, 0) => "the peer's endpoint is gone".to_owned(),
        (None, OWN) => "the peer has too many unauthenticated connections".to_owned(),
        (None, number) => format!("the peer closed the link with unknown code {number}"),
    };
    (code, reason)
}

/// Returns the reason for closing a link because the send queue of `lane` is full.
pub(crate) fn slow(lane: Lane) -> String {
    let lane = match lane {
        Lane::Control => "control",
        Lane::Entries(_) => "entries",
        Lane::Bulk => "bulk",
    };
    format!("{} ({lane} lane)", CloseCode::Slow.reason())
}

/// Truncates a close reason to [`REASON`] bytes, at a character boundary.
pub(crate) fn clip(reason: &str) -> &[u8] {
    let mut end = reason.len().min(REASON);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    &reason.as_bytes()[..end]
}

fn lost(error: &ConnectionError) -> String {
    match error {
        ConnectionError::TimedOut => "the connection timed out".to_owned(),
        ConnectionError::Reset => "the peer reset the connection: it has restarted".to_owned(),
        ConnectionError::LocallyClosed => "the endpoint of this peer is closed".to_owned(),
        error => format!("the connection failed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use iroh::endpoint::ApplicationClose;

    fn closed(number: u32, reason: &str) -> ConnectionError {
        ConnectionError::ApplicationClosed(ApplicationClose {
            error_code: VarInt::from_u32(number),
            reason: reason.as_bytes().to_vec().into(),
        })
    }

    #[test]
    fn the_cores_codes_come_back_as_themselves_and_leave_room() {
        for number in 0..OWN {
            let Some(code) = CloseCode::from_number(number) else {
                continue;
            };
            let sent = Closing::Core(code).number().into_inner() as u32;
            assert_eq!(read(&closed(sent, "")).0, Some(code));
            assert_ne!(sent, 0, "0 is iroh's");
        }
        assert_eq!(CloseCode::from_number(OWN), None);
        assert_eq!(CloseCode::from_number(OWN + 1), None);
        assert_eq!(CloseCode::from_number(OWN + 2), None);
    }

    #[test]
    fn an_unknown_code_is_no_code_of_ours() {
        let (code, reason) = read(&closed(4_000, ""));
        assert_eq!(code, None);
        assert!(reason.contains("4000"));
        assert_eq!(read(&closed(0, "")).0, None);
    }

    #[test]
    fn a_reason_is_cut_at_a_character() {
        let long = "\u{e9}".repeat(REASON);
        assert!(clip(&long).len() <= REASON);
        assert!(std::str::from_utf8(clip(&long)).is_ok());
    }
}
