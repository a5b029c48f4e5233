//! The connections of in-process peers that run on different simulated hosts.

use std::{sync::Arc, time::Duration};

use quorate_env::unstable::{Channel, Host, Priority};
use tokio::{sync::oneshot, time::timeout};

use crate::limits::DIAL_TIME;

/// The dialer's and the other side's channel, or `None` within one process.
pub(crate) type Channels = Option<[Arc<dyn Channel>; 2]>;

/// A packet of a handshake, as large as QUIC's.
const HANDSHAKE: [u8; 1_200] = [0; 1_200];

/// The simulated host of a peer.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) host: Arc<dyn Host>,
    /// The silence after which the peer's connections are lost.
    pub(crate) idle: Duration,
}

/// Runs `accept` for the peer at `to`, and returns its result. Between simulated hosts, this takes
/// a round trip, and returns `None` without an answer.
pub(crate) async fn handshake<T: Send + 'static>(
    (from, to): (Option<&Place>, Option<&Place>),
    accept: impl FnOnce(Channels) -> T + Send + 'static,
) -> Option<T> {
    let differ = |(from, to): &(&Place, &Place)| from.host.process() != to.host.process();
    let Some((from, to)) = from.zip(to).filter(differ) else {
        return Some(accept(None));
    };
    let [here, there] = (from.host).connect(to.host.process(), from.idle.min(to.idle));
    let (answer, answered) = oneshot::channel();
    let channels = [Arc::clone(&here), Arc::clone(&there)];
    let arrive = move || {
        let result = accept(Some(channels));
        let reply = Box::new(move || drop(answer.send(result)));
        there.send(Priority::Control, &HANDSHAKE, reply);
    };
    here.send(Priority::Control, &HANDSHAKE, Box::new(arrive));
    let result = timeout(DIAL_TIME, answered).await.ok().and_then(Result::ok);
    if result.is_none() {
        here.close();
    }
    result
}
