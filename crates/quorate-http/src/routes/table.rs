//! The table of routes, from which the router and the OpenAPI description are derived.
//!
//! A row gives a handler its name in the audit log and the rights that it needs. The method, the
//! path and the description are in the handler's `utoipa::path` attribute.

use std::sync::{Arc, LazyLock};

use axum::{
    extract::{Request, State},
    http::header,
    response::{IntoResponse as _, Response},
};
use quorate::unstable::procedure;

use crate::{
    auth::{
        action::{Action, Needs::*},
        authorize::ACKNOWLEDGE,
        rights::Usage,
    },
    base::{error::ApiError, params::Params},
    peer::{data_state::App, local_peer::LocalPeer},
    routes::{
        access, batch, cluster, collections,
        coordination::{lease, lock::handlers as lock},
        jobs,
        kv::{self, operation::Verb},
        openapi::{self, document},
        procedures,
        route::{Route, routes},
        watch,
    },
};

/// The action of all operations on a collection, which have their own table.
pub(super) const COLLECTION: Action =
    Action::new("collection", Custom(collections::route::authorize));

/// A batch by itself shows and changes nothing. Each of its operations has its own action.
const BATCH: Action = Action {
    is_read: true,
    ..Action::diagnostic("batch", PerElement)
};

/// Returns the routes that need the built-in collections.
pub(super) fn data_routes() -> Vec<Route<Arc<App>>> {
    routes! {
        kv::get => Verb::Get.action(),
        kv::put => Verb::Put.action(),
        kv::delete => Verb::Delete.action(),
        kv::cas::cas => Action::new("compare_and_swap", SwapKey),
        kv::list::list => Action::new("list", Prefix(Usage::Read)),
        kv::delete_prefix => Action::new("delete_prefix", Prefix(Usage::Write)),
        kv::txn::txn => Action::new("transact", PerElement),
        kv::export::export => Action::new("export", Prefix(Usage::Read)),
        kv::import::import => Action::new("import", PerElement),
        kv::clients::clients => Action::new("register_client", Data),
        kv::clients::release => Action::new("release_client", Data),
        kv::clients::acknowledge => Action::new(ACKNOWLEDGE, Data),
        batch::admit => BATCH,
        watch::watch => Action::new("watch", Prefix(Usage::Read)),
        collections::list => Action::new("list_collections", PerElement),
        collections::transaction::transact => Action::new("transact_collections", PerElement),
        collections::watch::watch_parts => Action::read("watch_collections", PerElement),
        collections::outbox::send => Action::new("send_outbox", PerElement),
        collections::devices::list => Action::new("list_devices", Admin),
        collections::devices::retire => Action::new("retire_devices", Admin),
        collections::export::export => Action::new("export_collections", Admin),
        collections::export::import => Action::new("import_collections", PerElement),
        procedures::call => Action::new("call_procedure", Custom(procedures::authorize)),
        jobs::overview => Action::new("list_procedures", Admin),
        jobs::failed => Action::new("list_failed_jobs", Admin),
        jobs::retry => Action::new("retry_jobs", Admin),
        jobs::discard => Action::new("discard_jobs", Admin),
        jobs::resume => Action::new("resume_schedule", Admin),
        jobs::move_jobs => Action::new("move_jobs", Admin),
        jobs::drop_jobs => Action::new("drop_jobs", Admin),
        jobs::refuse => Action::new("refuse_calls", Admin),
        lease::list => Action::new("list_leases", Admin),
        lease::revoke_orphaned => Action::new("revoke_orphaned_leases", Admin),
        lease::grant => Action::new("grant_lease", Leases),
        lease::get => Action::new("get_lease", Leases),
        lease::revoke => Action::new("revoke_lease", Leases),
        lease::keep_alive => Action::new("keep_alive", Leases),
        lock::list_locks => Action::new("list_locks", AllLocks),
        lock::get_lock => Action::new("get_lock", Lock),
        lock::acquire_lock => Action::new("acquire_lock", Lock),
        lock::release_lock => Action::new("release_lock", Lock),
        lock::list_elections => Action::new("list_elections", AllLocks),
        lock::observe => Action::new("observe", Election),
        lock::campaign => Action::new("campaign", Election),
        lock::resign => Action::new("resign", Election),
    }
}

/// Returns the routes that a group has with any state machine.
pub(super) fn peer_routes() -> Vec<Route<Arc<LocalPeer>>> {
    routes! {
        cluster::health::healthz => Action::diagnostic("probe", Nothing),
        cluster::health::readyz => Action::diagnostic("probe", Nothing),
        // Clients need the next four for retries and failover.
        cluster::status::status => Action::diagnostic("get_status", AnyToken),
        cluster::member_list::list => Action::diagnostic("list_members", AnyToken),
        cluster::addresses::list => Action::diagnostic("list_addresses", AnyToken),
        cluster::catch_up::catch_up => Action::diagnostic("get_catch_up", AnyToken),
        cluster::peers::list => Action::diagnostic("list_peers", Admin),
        cluster::digest::digest => Action::diagnostic("get_digest", Admin),
        cluster::metrics::metrics => Action::diagnostic("get_metrics", Monitor),
        cluster::checkpoint::create => Action::diagnostic("create_checkpoint", Admin),
        cluster::checkpoint::list => Action::diagnostic("list_checkpoints", Admin),
        cluster::checkpoint::status => Action::diagnostic("get_checkpoint_status", Admin),
        cluster::membership::remove => Action::new("remove_member", Admin),
        cluster::membership::promote => Action::new("promote_member", Admin),
        cluster::membership::demote => Action::new("demote_member", Admin),
        cluster::leave::leave => Action::new("leave", Admin),
        cluster::transfer_leader::transfer_leader => Action::new("transfer_leader", Admin),
        access::whoami::describe => Action::diagnostic("get_self", AnyToken),
        access::status => Action::new("get_access", Admin),
        access::tokens => Action::new("list_tokens", Admin),
        access::create_token => Action::new("create_token", Admin),
        access::revoke_token => Action::new("revoke_token", AdminOfName),
        access::end_sessions => Action::new("end_sessions", AdminOfName),
        access::close => Action::new("close_access", Admin),
        access::invite => Action::new("create_invitation", Admin),
        access::revoke_invitation => Action::new("revoke_invitation", AdminOfName),
        access::revoke_member => Action::new("revoke_member", Admin),
        access::rotate => Action::new("rotate_secret", Admin),
        get_openapi => Action::diagnostic("get_openapi", AnyToken),
    }
}

/// Returns this description.
#[utoipa::path(
    get, path = "/v1/openapi.json", tag = "status",
    responses((status = 200, description = "An OpenAPI 3.1 document.", body = Object)),
)]
async fn get_openapi(
    State(peer): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    static JSON: LazyLock<String> = LazyLock::new(|| {
        let data = data_routes().into_iter().map(|it| it.description);
        let peer = peer_routes().into_iter().map(|it| it.description);
        document(data.chain(peer))
    });
    Params::of(request.uri(), &[])?;
    let names = peer
        .procedures
        .as_ref()
        .map(procedure::names)
        .unwrap_or_default();
    let mut json = openapi::procedures::add(&JSON, &names, &peer.schemas);
    if peer.has_sign_in {
        json = openapi::with_session(&json);
    }
    Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
}
