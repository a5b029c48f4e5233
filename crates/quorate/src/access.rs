//! Access control: tokens for clients, and the admission of members.
//!
//! [`Group::access`](crate::Group::access) returns the handle, for any state machine. The group
//! stores the records beside the machine's state. A member holds all data and is trusted, so tokens
//! bind only the clients of a server such as `quorate-http`.
//!
//! ```no_run
//! # async fn invite(net: quorate::Network, group: quorate::Group, secret: [u8; 32])
//! # -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//!
//! let access = group.access();
//! access.admit(secret, async |_key, _credential| false);
//! access.close().await?;
//! let (invitation, _) = access.invite(&net, Duration::from_secs(3_600), false).await?;
//!
//! // On the joiner:
//! let net = quorate::Network::builder(&invitation.network).build().await?;
//! let ticket = net.redeem(&invitation).await?;
//! let group = net.group(ticket.group_key(&invitation.group)).open().await?;
//! # Ok(())
//! # }
//! ```

pub use quorate_state::access::{Grant, InvitationInfo, Refusal, Token};

pub use crate::{
    api::access::{
        Access,
        error::{AccessError, RedeemError, TokenError},
        tokens::NewToken,
    },
    base::ticket::invitation::{Invitation, InvitationError},
    model::access::{AccessStatus, PeerAccess, records},
};

/// The internals that `quorate-http` uses. Any release may change or remove them.
pub mod unstable {
    pub use crate::api::access::{
        unstable::{
            admits_joiners, clock_skew, lacks_time, learn_time, on_behalf_of, peer_name, time,
        },
        users,
    };
}
