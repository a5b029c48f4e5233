//! `GET /v1/addresses`: the members' keys and addresses, for pages and clients that dial by key.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{Address, PeerId};
use quorate_api::{
    connection_string::{ADDRESSES, MEMBERS},
    wire::{AddressesBody, MemberAddresses},
};

use crate::{
    base::{
        error::{ApiError, json},
        params::Params,
    },
    peer::{local_peer::LocalPeer, urls},
};

/// Lists the keys, the peer-to-peer addresses and the URLs of the members.
#[utoipa::path(
    get, path = "/v1/addresses", operation_id = "list_addresses", tag = "members",
    responses((status = 200, description = "The members.", body = AddressesBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    Ok(json(StatusCode::OK, &of_members(&app).await))
}

pub(crate) async fn of_members(app: &LocalPeer) -> AddressesBody {
    let (discovery, configuration) = (app.net.discovery().await, app.group.status().configuration);
    let members = configuration.all_voters().into_iter();
    let peers = members
        .chain(configuration.learners.clone())
        .map(|it| it.peer);
    let member = |peer: PeerId| {
        let mut addresses = match discovery.as_ref().and_then(|it| it.peer(peer)) {
            // A ticket also names the relays that are not connected yet. Its secret is not used.
            _ if peer == app.net.peer() => app.net.ticket([0; 32]).addresses,
            Some(known) => {
                let listed = known.addresses.iter().map(|it| &it.0);
                listed.chain(known.address()).cloned().collect()
            }
            None => Vec::new(),
        };
        // A relay works from every network, so the limit must not cut it off.
        addresses.sort_by_key(|it| !matches!(it, Address::Relay(_)));
        MemberAddresses {
            peer: peer.to_string(),
            addresses: distinct(addresses.iter().map(Address::to_string), ADDRESSES),
        }
    };
    let members = distinct(peers, MEMBERS).into_iter().map(member).collect();
    let urls = urls::of_members(app);
    AddressesBody { members, urls }
}

/// Returns the first `most` different items.
fn distinct<T: PartialEq>(items: impl Iterator<Item = T>, most: usize) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if kept.len() < most && !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}
