//! Serves the connections of a simulated host, which has neither sockets nor TLS.

use std::{convert::Infallible, sync::Arc};

use axum::body::Body;
use futures::FutureExt as _;
use hyper::{Request, body::Incoming, service::service_fn};
use hyper_util::server::graceful::GracefulShutdown;
use quorate_env::unstable::Listener;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{
    base::{connection::Origin, limits::SHUTDOWN_TIME},
    serve::{
        service::Service,
        tcp::{http1, patient},
    },
};

/// As [`super::tcp::serve`], without a limit on connections.
pub(super) async fn serve(
    mut listener: Listener,
    service: Arc<Service>,
    mut stopping: watch::Receiver<bool>,
) {
    let (graceful, mut http) = (GracefulShutdown::new(), http1());
    // hyper would read the system's clock.
    http.auto_date_header(false);
    loop {
        let accepted = tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => break,
            Some(accepted) = listener.connections.recv() => accepted,
        };
        let close = Arc::new(Notify::new());
        let origin = Origin::Key {
            source: Some(accepted.source),
            ended: accepted.ended.shared(),
            close: Arc::clone(&close),
        };
        let service = Arc::clone(&service);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(origin.clone());
            let service = Arc::clone(&service);
            async move { Ok::<_, Infallible>(service.respond(request.map(Body::new)).await) }
        });
        let connection = graceful.watch(http.serve_connection(patient(accepted.stream), service));
        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = close.notified() => {}
            }
        });
    }
    drop(listener);
    drop(timeout(SHUTDOWN_TIME, graceful.shutdown()).await);
}
