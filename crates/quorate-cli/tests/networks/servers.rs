//! A relay, a pkarr and DNS server, and a DHT, which run on the switch of a [`Lan`].

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Mutex},
};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::put,
};
use bytes::Bytes;
use quorate_tests::iroh_relay::server::{
    Access, AccessControl, CertConfig, ClientRequest, QuicConfig, RelayConfig, Server,
    ServerConfig, TlsConfig,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use simple_dns::{CLASS, Packet, PacketFlag, RCODE, ResourceRecord, rdata::RData};
use tokio::{
    net::{TcpListener, UdpSocket},
    runtime::{Builder, Runtime},
};

use crate::lan::{Host, Lan, SERVER};

/// The bytes of a pkarr record before its DNS packet: a signature and a timestamp.
const RECORD_HEADER: usize = 64 + 8;

/// Signed pkarr records by public key.
type Records = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// A runtime whose threads are in the switch's namespace. Dropping it stops its servers.
pub(crate) struct Servers(Runtime);

impl Servers {
    pub(crate) fn new(lan: &Lan) -> Self {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).enable_all();
        Self(lan.switch.enter(|| builder.build().unwrap()))
    }

    /// Runs `start` on the runtime, and keeps its result alive.
    fn keep<T: Send + 'static>(&self, start: impl Future<Output = T> + Send + 'static) {
        let server = self.0.block_on(self.0.spawn(start)).unwrap();
        self.0.spawn(async move {
            std::future::pending::<()>().await;
            drop(server);
        });
    }

    /// Starts a relay at `https://SERVER` with address discovery, whose certificate `hosts` trust.
    pub(crate) fn relay(&self, hosts: &[Host]) {
        self.relay_with_token(hosts, None);
    }

    /// Like [`Self::relay`], for only those clients that send exactly this token.
    pub(crate) fn relay_with_token(&self, hosts: &[Host], token: Option<&'static str>) {
        let identity = rcgen::generate_simple_self_signed([SERVER.to_owned()]).unwrap();
        for host in hosts {
            host.world.secret("ca.pem", &identity.cert.pem());
        }
        let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
        #[allow(deprecated, reason = "iroh already builds ring")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let server_config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key.into())
            .unwrap();
        let mut relay = RelayConfig::new((ip(), 80));
        let certificate = CertConfig::Manual { server_config };
        relay.tls = Some(TlsConfig::new((ip(), 443), certificate));
        relay.access = Arc::new(Token(token));
        relay.key_cache_capacity = Some(16);
        let mut config = ServerConfig::default();
        config.relay = Some(relay);
        config.quic = Some(QuicConfig::new((ip(), 7842)));
        self.keep(async { Server::spawn(config).await.unwrap() });
    }

    /// Starts a pkarr server at `http://SERVER:8053/pkarr`, and a name server for its records.
    /// `/publish` takes records too but serves none, so that only DNS can resolve them.
    pub(crate) fn pkarr_and_dns(&self) {
        let records = Records::default();
        let routes = Router::new()
            .route("/pkarr/{key}", put(publish).get(resolve))
            .route("/publish/{key}", put(publish))
            .with_state(Arc::clone(&records));
        self.keep(async {
            let listener = TcpListener::bind((ip(), 8053)).await.unwrap();
            tokio::spawn(axum::serve(listener, routes).into_future());
            let socket = UdpSocket::bind((ip(), 53)).await.unwrap();
            tokio::spawn(serve_dns(socket, records));
        });
    }

    /// Starts a name server at `SERVER` that gives 10.77.0.1 for every name, and one at
    /// 10.77.0.253 that never answers.
    pub(crate) fn live_and_dead_dns(&self) {
        self.keep(async {
            let socket = UdpSocket::bind((ip(), 53)).await.unwrap();
            tokio::spawn(async move {
                let mut buffer = [0; 1_500];
                while let Ok((len, client)) = socket.recv_from(&mut buffer).await {
                    let query = Packet::parse(&buffer[..len]).unwrap();
                    let (question, mut reply) =
                        (&query.questions[0], Packet::new_reply(query.id()));
                    reply.set_flags(PacketFlag::RECURSION_AVAILABLE);
                    let address = RData::A(Ipv4Addr::new(10, 77, 0, 1).into());
                    let record = ResourceRecord::new(question.qname.clone(), CLASS::IN, 1, address);
                    reply
                        .answers
                        .extend(record.match_qtype(question.qtype).then_some(record));
                    reply.questions.clone_from(&query.questions);
                    drop(
                        socket
                            .send_to(&reply.build_bytes_vec().unwrap(), client)
                            .await,
                    );
                }
            });
            UdpSocket::bind("10.77.0.253:53").await.unwrap()
        });
    }

    /// Starts a DHT whose bootstrap node is `SERVER:6881`.
    pub(crate) fn dht(&self) {
        for port in 6881..6884 {
            self.keep(async move {
                let mut node = n0_mainline::Dht::builder();
                node.server_mode().port(port).no_bootstrap();
                if port != 6881 {
                    node.bootstrap(&[format!("{SERVER}:6881")]);
                }
                node.build().unwrap()
            });
        }
    }
}

#[derive(Debug)]
struct Token(Option<&'static str>);

impl AccessControl for Token {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        if request.auth_token().as_deref() == self.0 {
            Access::Allow
        } else {
            Access::Deny { reason: None }
        }
    }
}

fn ip() -> IpAddr {
    SERVER.parse::<Ipv4Addr>().unwrap().into()
}

async fn publish(State(records): State<Records>, Path(key): Path<String>, record: Bytes) {
    records.lock().unwrap().insert(key, record);
}

async fn resolve(
    State(records): State<Records>,
    Path(key): Path<String>,
) -> Result<Bytes, StatusCode> {
    let record = records.lock().unwrap().get(&key).cloned();
    record.ok_or(StatusCode::NOT_FOUND)
}

/// Answers a query for `_iroh.KEY.DOMAIN` with the TXT records that KEY has published.
async fn serve_dns(socket: UdpSocket, records: Records) {
    let mut buffer = [0; 1_500];
    loop {
        let (len, client) = socket.recv_from(&mut buffer).await.unwrap();
        let query = Packet::parse(&buffer[..len]).unwrap();
        let name = &query.questions[0].qname;
        let key = name.get_labels().get(1).map(ToString::to_string);
        let record = key.and_then(|key| records.lock().unwrap().get(&key).cloned());
        let mut reply = Packet::new_reply(query.id());
        reply.questions.clone_from(&query.questions);
        match &record {
            Some(record) => {
                let published = Packet::parse(&record[RECORD_HEADER..]).unwrap().answers;
                let answer = |it| ResourceRecord::new(name.clone(), CLASS::IN, 1, it);
                reply.answers = published.into_iter().map(|it| answer(it.rdata)).collect();
            }
            None => *reply.rcode_mut() = RCODE::NameError,
        }
        // The client's address may be gone by now.
        let reply = reply.build_bytes_vec().unwrap();
        drop(socket.send_to(&reply, client).await);
    }
}
