//! The rule for every request: an attempt times out on silence, never on its duration.
//!
//! The peer has the request's `timeout` to begin its response. After that, the bytes of the body
//! postpone the deadline, up to the request's `silence` from now.
//!
//! Socket buffers and proxies hide how far an upload has come. A large request therefore counts as
//! progressing while its peer answers probes. A response can also be lost on its way from a live
//! peer, so probes help only for as long as the upload would take at [`LEAST_RATE`].

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use bytes::BytesMut;
use http_body_util::BodyExt as _;
use hyper::{Method, Response, body::Incoming};
use quorate_api::limits::{LEAST_RATE, TRICKLE_RATE};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    limits::{ANSWER, FIRST_UPLOAD_PROBE, TRANSFER_SILENCE, UPLOAD_PROBE_PAUSE},
    unstable::{
        answer::{Answer, foreign},
        call::ApiRequest,
    },
};

use super::{CallError, Endpoint, Sender};

/// A page that every peer and `quorate proxy` serve by themselves, without a token or a quorum.
const PROBE_PATH: &str = "/ui";

/// The large requests to one endpoint. They share their probes, which take the same thin link.
#[derive(Default)]
pub(super) struct Uploads {
    count: AtomicU32,
    prober: Mutex<Prober>,
}

#[derive(Default)]
struct Prober {
    /// The connection stays open, because a round trip beside an upload can take seconds.
    connection: Option<(Sender, SocketAddr)>,
    /// When the last probe ended, and how.
    last: Option<(Instant, Probe)>,
}

/// The result of one round trip to the peer.
#[derive(Clone, Copy)]
enum Probe {
    /// This measures the link, but is no sign of life: the kernel of a hung peer also accepts.
    Connected,
    Answered,
    Failed,
}

/// Counts an upload until it is dropped.
struct Counted<'a>(&'a AtomicU32);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Endpoint {
    /// Waits for the head of the response to `call`. `deadline` applies until the peer has
    /// shown progress.
    pub(super) async fn response(
        &self,
        sending: impl Future<Output = hyper::Result<Response<Incoming>>>,
        call: &ApiRequest,
        deadline: Instant,
    ) -> Result<Response<Incoming>, CallError> {
        let response = if call.is_large() {
            let began = Instant::now();
            tokio::select! {
                biased;
                response = sending => response,
                () = Box::pin(self.upload_stalled(call, deadline)) => {
                    return Err(self.unanswered(call, began.elapsed()));
                }
            }
        } else {
            let response = timeout_at(deadline, sending).await;
            response.map_err(|_| self.unanswered(call, call.timeout))?
        };
        response.map_err(|error| CallError::NoAnswer(self.broken(&error)))
    }

    /// Reads the body of a response, which may have up to [`ANSWER`] bytes.
    pub(super) async fn read(
        &self,
        response: Response<Incoming>,
        call: &ApiRequest,
    ) -> Result<Answer, CallError> {
        let invalid = |why: String| CallError::NoAnswer(foreign(&why));
        let (head, mut body) = response.into_parts();
        let mut gathered = BytesMut::new();
        let mut heard = Instant::now();
        let mut deadline = heard + call.timeout;
        while let Some(frame) = timeout_at(deadline, body.frame())
            .await
            .map_err(|_| self.unanswered(call, deadline - heard))?
        {
            let frame = frame.map_err(|error| invalid(format!("it was cut off: {error}")))?;
            let Some(data) = frame.data_ref() else {
                continue;
            };
            if gathered.len() + data.len() > ANSWER {
                return Err(invalid(format!("it is longer than {ANSWER} bytes")));
            }
            gathered.extend_from_slice(data);
            heard = Instant::now();
            let earned = Duration::from_secs(data.len() as u64) / TRICKLE_RATE;
            deadline = (deadline + earned).min(heard + call.longest_silence());
            if head.status.is_success() {
                call.progress.record(deadline);
            }
        }
        Ok(Answer {
            status: head.status,
            headers: head.headers,
            body: gathered.freeze(),
        })
    }

    /// Completes when a large request has stalled.
    async fn upload_stalled(&self, call: &ApiRequest, earliest: Instant) {
        let count = &self.uploads.count;
        let mut sharing = count.fetch_add(1, Relaxed) + 1;
        let _counted = Counted(count);
        let upload_time = Duration::from_secs(call.size() as u64) / LEAST_RATE;
        // A probe waits in the queues that the upload fills. The first therefore leaves early, and
        // gets most of the silence. The rest is for a failover if the peer hangs.
        let mut pause = FIRST_UPLOAD_PROBE;
        let mut heard = Instant::now();
        let patient = heard + call.longest_silence() * 3 / 4;
        let mut deadline = patient.clamp(earliest, earliest + upload_time);
        while let Ok(probe) = timeout_at(deadline, self.probe_after(pause)).await {
            sharing = sharing.max(count.load(Relaxed));
            let latest = earliest + upload_time * sharing;
            // The queues may still be growing, so the next round trip gets twice the last one.
            let round_trip = (heard.elapsed() * 2).min(TRANSFER_SILENCE);
            pause = UPLOAD_PROBE_PAUSE.min(call.timeout / 4);
            match probe {
                Probe::Failed => continue,
                Probe::Connected => {
                    pause = Duration::ZERO;
                    deadline = latest.min(deadline.max(Instant::now() + round_trip));
                }
                Probe::Answered => {
                    deadline = latest.min(Instant::now() + call.longest_silence().max(round_trip));
                    call.progress.record(deadline);
                }
            }
            heard = Instant::now();
        }
    }

    /// Waits for `pause`, and returns the result of a probe that has ended since this call.
    async fn probe_after(&self, pause: Duration) -> Probe {
        let began = Instant::now();
        sleep(pause).await;
        // QUIC sends probes itself. Ours would wait for the flow control window of the upload.
        #[cfg(feature = "iroh")]
        if let Some(member) = &self.member {
            return if member.has_closed() {
                Probe::Failed
            } else {
                Probe::Answered
            };
        }
        let mut prober = self.uploads.prober.lock().await;
        if let Some((ended, probe)) = prober.last
            && ended > began
        {
            return probe;
        }
        let open = prober.connection.take();
        let (connection, success) = match open.filter(|(sender, _)| !sender.is_closed()) {
            Some(open) => (self.ask_for_page(open).await, Probe::Answered),
            None => (self.connect_patiently().await, Probe::Connected),
        };
        let probe = connection.as_ref().map_or(Probe::Failed, |_| success);
        prober.connection = connection;
        prober.last = Some((Instant::now(), probe));
        probe
    }

    /// Connects without a time limit, because the deadline of the upload limits the probe.
    async fn connect_patiently(&self) -> Option<(Sender, SocketAddr)> {
        let patient = Self {
            connect_time: Duration::MAX,
            ..self.clone()
        };
        patient.connect().await.ok()
    }

    /// Requests the head of [`PROBE_PATH`]. Returns the connection if the peer has answered.
    async fn ask_for_page(&self, open: (Sender, SocketAddr)) -> Option<(Sender, SocketAddr)> {
        let (mut sender, address) = open;
        let host = if self.prefers_name() {
            self.authority()
        } else {
            address.to_string()
        };
        let call = ApiRequest {
            method: Method::HEAD,
            ..ApiRequest::get(PROBE_PATH, Duration::ZERO)
        };
        let request = self.request(call, &host, None).ok()?;
        sender.ready().await.ok()?;
        let status = sender.send_request(request).await.ok()?.status();
        // A reverse proxy reports with a server error that its peer is gone.
        (!status.is_server_error()).then_some((sender, address))
    }
}
