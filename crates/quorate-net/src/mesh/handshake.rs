//! The proof of the mesh key on a new QUIC connection.
//!
//! The dialer opens a stream and writes its 32-byte proof. The acceptor checks it, and only then
//! writes its own proof and raises its stream limit and window. A dialer without the key thus
//! receives nothing but a close reason.

use iroh::endpoint::{self, VarInt};
use quorate_core::PeerId;
use tokio::time::timeout;
use tracing::debug;

use super::{
    ConnectError, Connection, Protocol,
    connection::{CLOSED, Kind, reason},
    registry::Registry,
};
use crate::{
    address::Address,
    causes::with_causes,
    codes::clip,
    limits::{HANDSHAKE_TIMEOUT, MESH_STREAMS},
    transport::{ABORTED, Transport},
};

pub(super) const NO_MESH: &str = "the peer has not joined the mesh";
const WRONG_SECRET: &str = "the peers have different secrets";
const EXPORTER_LABEL: &[u8] = b"EXPORTER-quorate-mesh";

/// Dials `peer` and exchanges proofs.
pub(super) async fn dial(
    transport: &Transport,
    registry: &Registry,
    peer: PeerId,
    addresses: Vec<Address>,
    protocol: Protocol,
) -> Result<Connection, ConnectError> {
    let connecting = transport.connect_quic(peer, addresses, protocol.alpn());
    let quic = connecting.await.map_err(ConnectError::Unreachable)?;
    let exchange = async {
        let exporter = exporter(&quic)?;
        let (mut send, mut recv) = quic.open_bi().await.map_err(with_causes)?;
        let proof = registry.proof(&exporter, true);
        let sent = send.write_all(proof.as_bytes()).await;
        sent.map_err(with_causes)?;
        drop(send);
        check(&mut recv, registry.proof(&exporter, false)).await
    };
    if let Err(error) = exchange.await {
        let error = quic.close_reason().map_or(error, |it| reason(&it));
        return Err(match error.as_str() {
            WRONG_SECRET => ConnectError::WrongSecret,
            _ => ConnectError::Unreachable(error),
        });
    }
    quic.set_receive_window(transport.tuning().link_window.into());
    Ok(Connection::new(peer, protocol, Kind::Quic(quic)))
}

/// Authenticates an incoming connection and passes it to the mesh, or closes it.
pub(crate) async fn accept(transport: &Transport, quic: endpoint::Connection, protocol: Protocol) {
    let admitted = timeout(HANDSHAKE_TIMEOUT, admit(transport, &quic, protocol)).await;
    let admitted = admitted.unwrap_or_else(|_| Err("no proof of the secret in time".to_owned()));
    if let Err(reason) = admitted {
        debug!(reason, "refused a mesh connection");
        quic.close(CLOSED, clip(&reason));
    }
}

async fn admit(
    transport: &Transport,
    quic: &endpoint::Connection,
    protocol: Protocol,
) -> Result<(), String> {
    let peer = PeerId(*quic.remote_id().as_bytes());
    let registry = transport.mesh().get().ok_or(NO_MESH)?;
    if transport.blocked().holds(peer) {
        return Err(ABORTED.to_owned());
    }
    let permit = registry.handshakes.try_acquire();
    let _permit = permit.map_err(|_| "too many unauthenticated connections")?;
    let exporter = exporter(quic)?;
    let (mut send, mut recv) = quic.accept_bi().await.map_err(with_causes)?;
    // A refusal closes the connection before the stream is dropped. The end of the stream could
    // otherwise reach the dialer first, and hide the reason.
    let checked = check(&mut recv, registry.proof(&exporter, true)).await;
    checked.inspect_err(|reason| quic.close(CLOSED, clip(reason)))?;
    let connection = Connection::new(peer, protocol, Kind::Quic(quic.clone()));
    registry.add(&connection, transport.blocked())?;
    quic.set_receive_window(transport.tuning().link_window.into());
    quic.set_max_concurrent_bi_streams(VarInt::from_u32(MESH_STREAMS as u32));
    let proof = registry.proof(&exporter, false);
    let sent = send.write_all(proof.as_bytes()).await;
    sent.map_err(with_causes)?;
    registry.deliver(connection);
    Ok(())
}

async fn check(recv: &mut endpoint::RecvStream, expected: blake3::Hash) -> Result<(), String> {
    let mut proof = [0; 32];
    recv.read_exact(&mut proof).await.map_err(with_causes)?;
    if expected == proof {
        Ok(())
    } else {
        Err(WRONG_SECRET.to_owned())
    }
}

fn exporter(quic: &endpoint::Connection) -> Result<[u8; 32], String> {
    let mut material = [0; 32];
    quic.export_keying_material(&mut material, EXPORTER_LABEL, quic.alpn())
        .map_err(|_| "the TLS session gives no keying material")?;
    Ok(material)
}
