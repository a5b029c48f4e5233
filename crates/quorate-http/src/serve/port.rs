//! The bound port of a listener or a server, with the task that serves it.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
};

use quorate_env::unstable as env;
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};

use crate::{
    base::limits::SHUTDOWN_TIME,
    serve::{notice, service::Service, simulated, tcp, tls::Tls},
};

pub(super) struct Port {
    pub(super) address: SocketAddr,
    /// The task only borrows the socket, so that a drop frees the port at once.
    _socket: Option<Arc<TcpListener>>,
    task: JoinHandle<()>,
}

impl Port {
    /// Binds `address` on this machine or simulated host, and serves it until `stopping` is true.
    pub(super) fn serve(
        address: SocketAddr,
        tls: Option<Tls>,
        service: Arc<Service>,
        stopping: watch::Receiver<bool>,
    ) -> io::Result<Self> {
        if let Some(host) = env::host() {
            if tls.is_some() {
                return Err(io::Error::other("a simulation has no TLS; leave out `tls`"));
            }
            let socket = host.listen(address)?;
            return Ok(Self {
                address: socket.address,
                _socket: None,
                task: tokio::spawn(simulated::serve(socket, service, stopping)),
            });
        }
        let socket = Arc::new(tcp::bind(address)?);
        let borrowed = Arc::downgrade(&socket);
        let accept = Box::new(move |context: &mut Context<'_>| match borrowed.upgrade() {
            Some(socket) => socket.poll_accept(context),
            None => Poll::Pending,
        });
        let serving =
            tcp::serve_accepted(accept, tls, service, stopping, SHUTDOWN_TIME, notice::trace);
        Ok(Self {
            address: socket.local_addr()?,
            _socket: Some(socket),
            task: tokio::spawn(serving),
        })
    }

    /// Closes the port, and returns the task, which ends after the responses in flight.
    pub(super) fn close(self) -> JoinHandle<()> {
        self.task
    }
}
