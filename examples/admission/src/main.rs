//! A closed group that admits the peers to which an identity provider has issued a JWT.
//!
//! The issuer, the member and the joiner share one process here. The member needs only the issuer's
//! public key.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, reason = "the program shows what happens")]

mod eddsa;

use anyhow::{Context as _, Result};
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, errors, get_current_timestamp,
};
use quorate::{
    PeerId,
    access::{Invitation, RedeemError},
    iroh::SecretKey,
    prelude::*,
};
use serde::{Serialize, de::IgnoredAny};

const NETWORK: &str = "shop";
const GROUP: &str = "orders";
const ISSUER: &str = "https://id.example.org/shop";
const AUDIENCE: &str = "shop/orders";

#[derive(Serialize)]
struct Claims {
    /// The issuer. The tenants of one identity provider may share a key.
    iss: &'static str,
    /// The services for which the token is meant. One of them may also be a plain string.
    aud: [&'static str; 2],
    /// The time of expiry, in seconds since the Unix epoch.
    exp: f64,
    /// The joiner's key, so that a stolen token admits no other peer.
    sub: String,
}

/// Signs a token, as the identity provider would.
fn issue(issuer: &SecretKey, peer: PeerId, alter: impl Fn(&mut Claims)) -> errors::Result<String> {
    let mut claims = Claims {
        iss: ISSUER,
        aud: ["mail", AUDIENCE],
        exp: get_current_timestamp() as f64 + 3_600.5,
        sub: peer.to_string(),
    };
    alter(&mut claims);
    let key = EncodingKey::from_ed_der(&issuer.to_bytes());
    jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), &claims, &key)
}

/// Checks the token that `peer` has presented. TLS has proven that the joiner holds that key.
fn verify(issuer: &DecodingKey, peer: PeerId, token: &[u8]) -> errors::Result<()> {
    let mut rules = Validation::new(Algorithm::EdDSA);
    // By default, a token without an issuer, an audience or a subject would pass.
    rules.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
    rules.set_issuer(&[ISSUER]);
    rules.set_audience(&[AUDIENCE]);
    rules.sub = Some(peer.to_string());
    rules.validate_nbf = true;
    // The rules read the claims in all forms that RFC 7519 allows, which `Claims` would not.
    jsonwebtoken::decode::<IgnoredAny>(token, issuer, &rules).map(drop)
}

/// Bootstraps the group, closes it, and admits the holders of the issuer's tokens.
async fn start_member(issuer: DecodingKey) -> Result<(Network, Group)> {
    let secret = SecretKey::generate().to_bytes();
    let net = Network::builder(NETWORK).without_rendezvous();
    let net = net.build().await?;
    let group = net.group(net.ticket(secret).group_key(GROUP));
    let group = group.bootstrap(Bootstrap::Alone).open().await?;
    let access = group.access();
    access.close().await?;
    access.admit(secret, move |peer, token| {
        let verdict = verify(&issuer, peer, &token);
        if let Err(error) = &verdict {
            println!("member: refusing {}: {error}", peer.short());
        }
        std::future::ready(verdict.is_ok())
    });
    Ok((net, group))
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<()> {
    let installed = eddsa::PROVIDER.install_default().ok();
    installed.context("another JWT backend is installed")?;
    let (issuer, forger) = (SecretKey::generate(), SecretKey::generate());
    let trusted = DecodingKey::from_ed_der(issuer.public().as_bytes());
    let (member, group) = start_member(trusted).await?;
    let orders = group.map::<u64, String>("orders");
    orders.insert(1, "tea".to_owned()).await?;

    let joiner = Network::builder(NETWORK).without_rendezvous();
    let joiner = joiner.build().await?;
    let (me, other) = (joiner.peer(), member.peer());
    for (what, token) in [
        ("a forged token", issue(&forger, me, |_| {})?),
        (
            "an expired token",
            issue(&issuer, me, |it| it.exp -= 7_200.0)?,
        ),
        (
            "another tenant's token",
            issue(&issuer, me, |it| it.iss = "https://id.example.org/bank")?,
        ),
        (
            "another group's token",
            issue(&issuer, me, |it| it.aud[1] = "shop/stock")?,
        ),
        ("another peer's token", issue(&issuer, other, |_| {})?),
        ("its own token", issue(&issuer, me, |_| {})?),
    ] {
        println!("joiner: presenting {what}");
        let invitation = Invitation::new(NETWORK, GROUP, member.peer(), member.addresses(), token);
        let ticket = match joiner.redeem(&invitation).await {
            Err(RedeemError::Refused(_)) => continue,
            result => result?,
        };
        let group = joiner.group(ticket.group_key(GROUP)).open().await?;
        let orders = group.map::<u64, String>("orders");
        let order = orders.get(&1, Read::Linearizable).await?;
        println!(
            "joiner: admitted, and order 1 is {}",
            order.context("no order")?
        );
    }
    joiner.close().await;
    member.close().await;
    Ok(())
}
