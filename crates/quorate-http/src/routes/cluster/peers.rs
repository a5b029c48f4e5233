//! `GET /v1/peers`: this peer's catalog.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::mesh::PeerInfo;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    base::{
        error::{ApiError, json},
        params::Params,
    },
    peer::local_peer::LocalPeer,
};

/// The peers of the network.
#[derive(Debug, Serialize, ToSchema)]
#[allow(missing_docs, clippy::exhaustive_structs, reason = "unstable")]
pub struct PeersBody {
    /// The peers, sorted by id.
    pub peers: Vec<CatalogPeer>,
}

/// One peer of the catalog.
#[derive(Debug, Serialize, ToSchema)]
#[allow(missing_docs, clippy::exhaustive_structs, reason = "unstable")]
pub struct CatalogPeer {
    pub id: String,
    pub name: Option<String>,
    /// Whether this is the peer that was asked.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// Whether some peer has failed to reach it. It then expires in seconds unless it answers.
    pub suspected: bool,
    /// The round-trip time. If it is null, the request has started a measurement.
    pub rtt_ms: Option<f64>,
    pub addresses: Vec<String>,
    pub tags: BTreeMap<String, String>,
    /// The groups that it has open.
    pub groups: Vec<CatalogGroup>,
    /// The streams that it produces.
    pub streams: Vec<String>,
    /// The streams that it consumes.
    pub subscriptions: Vec<String>,
    /// The functions that it serves.
    pub functions: Vec<String>,
}

/// A group that a peer has open.
#[derive(Debug, Serialize, ToSchema)]
#[allow(missing_docs, clippy::exhaustive_structs, reason = "unstable")]
pub struct CatalogGroup {
    pub id: String,
    pub name: String,
}

impl CatalogPeer {
    /// Describes a record of the catalog.
    pub fn of(info: &PeerInfo, is_self: bool) -> Self {
        let groups = info.groups().iter().map(|(id, name)| CatalogGroup {
            id: id.to_string(),
            name: name.clone(),
        });
        Self {
            id: info.id().to_string(),
            name: info.name().map(str::to_owned),
            is_self,
            suspected: info.is_suspected(),
            rtt_ms: info.rtt().map(|rtt| rtt.as_micros() as f64 / 1e3),
            addresses: info.addresses().iter().map(ToString::to_string).collect(),
            tags: info.tags().clone(),
            groups: groups.collect(),
            streams: info.streams().iter().cloned().collect(),
            subscriptions: info.subscriptions().iter().cloned().collect(),
            functions: info.functions().iter().cloned().collect(),
        }
    }
}

/// Lists the peers of the network, with their tags and what they offer.
#[utoipa::path(
    get, path = "/v1/peers", operation_id = "list_peers", tag = "status",
    responses((status = 200, description = "The catalog of this peer.", body = PeersBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let snapshot = app.net.joined_mesh().map(|it| it.catalog().snapshot());
    let infos = snapshot.iter().flat_map(|snapshot| snapshot.iter());
    let peers = infos.map(|info| CatalogPeer::of(info, info.id() == app.net.peer()));
    let peers = peers.collect();
    Ok(json(StatusCode::OK, &PeersBody { peers }))
}
