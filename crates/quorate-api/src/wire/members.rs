//! The list of members, and the requests that change it.

use serde::{Deserialize, Serialize};

use super::StatusBody;

/// The group's members.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MembersBody {
    /// The voters, then the learners.
    pub members: Vec<MemberBody>,
}

/// One member, as the peer that was asked sees it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MemberBody {
    pub peer: String,
    pub name: Option<String>,
    /// `voter` or `learner`.
    pub counts: String,
    pub leads: bool,
    /// Whether this is the peer that was asked.
    pub asked: bool,
    pub link: Option<String>,
    /// Whether the member has no link to the peer that was asked only because neither needs one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    pub since: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The version that the member's application has declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application_version: Option<String>,
    /// Absent if it is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voter_priority: Option<u32>,
    /// The reason why a learner does not vote.
    pub why: Option<String>,
    pub address: Option<String>,
    /// `direct` or `relayed`.
    pub path: Option<String>,
    pub rtt_us: Option<u64>,
    /// The committed entries that the member has not acknowledged.
    pub lag: Option<u64>,
    /// Present while the group writes faster than the member receives, if the leader was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_warning: Option<String>,
    /// The cause, while the member answers the leader but does not keep up with the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stuck: Option<String>,
    /// Whether the member runs an older release than others, or holds an upgrade that they accept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// The member that passes entries on to this one. Absent if the leader sends them itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
}

impl MembersBody {
    /// Lists the members that a status names, without their names, round trips and lag.
    pub fn of(status: &StatusBody) -> Self {
        let voters = status.voters.iter().map(|peer| (peer, "voter"));
        let learners = status.learners.iter().map(|peer| (peer, "learner"));
        let member = |(peer, counts): (&String, &str)| {
            let seen = status.peers.iter().find(|seen| seen.peer == *peer);
            let waiting = status.waiting.iter().find(|it| it.peer == *peer);
            MemberBody {
                peer: peer.clone(),
                counts: counts.to_owned(),
                leads: status.leader.as_ref() == Some(peer),
                asked: *peer == status.peer,
                link: seen.map(|seen| seen.link.clone()),
                idle: seen.is_some_and(|seen| seen.idle),
                since: seen.map(|seen| seen.since.clone()),
                why: waiting.map(|it| it.why.clone()),
                address: match seen {
                    Some(seen) => seen.address.clone(),
                    None if *peer == status.peer => status.addresses.first().cloned(),
                    None => None,
                },
                path: seen.and_then(|seen| seen.path.clone()),
                ..MemberBody::default()
            }
        };
        let members = voters.chain(learners).map(member).collect();
        Self { members }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangeBody {
    /// The member's name, or at least four digits of its id.
    pub member: String,
}

/// The response to a committed change.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ChangedBody {
    pub peer: String,
    pub name: Option<String>,
    /// Whether the leader reached the member before the change.
    pub reachable: bool,
    /// The number of voters after the change.
    pub voters: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaveBody {
    /// Ends the group if this peer is its last voter.
    #[serde(default)]
    pub dissolve: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeftBody {
    /// Always true.
    pub left: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferBody {
    /// A voter's name, id or unique prefix. Null selects the most up-to-date voter.
    #[serde(default)]
    pub to: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeaderBody {
    /// The new leader's id, if this peer knows it.
    pub leader: Option<String>,
}

/// The members that a client can dial by key.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AddressesBody {
    /// The voters, then the learners: at most 16.
    pub members: Vec<MemberAddresses>,
    /// The URLs of the running members that serve or admit web pages: at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MemberAddresses {
    /// The member's id, which is its public key.
    pub peer: String,
    /// URLs of relays, and UDP addresses as `IP:PORT`: at most 10.
    pub addresses: Vec<String>,
}
