//! A worker serves the function that factors a number. It has no state and joins no group.

use quorate::Network;

use super::{FACTOR, NETWORK, SECRET};

pub(crate) async fn run() -> anyhow::Result<()> {
    let net = Network::builder(NETWORK).mesh_only().build().await?;
    let mesh = net.mesh(SECRET).tag("role", "worker").join().await?;
    let _handler = mesh.handler(&FACTOR).serve(async |_call, number| {
        println!("factoring {number}");
        Ok(factors(number))
    })?;
    println!("ready: serving {}", FACTOR.name());
    mesh.closed().await;
    Ok(())
}

fn factors(mut number: u32) -> Vec<u32> {
    let (mut factors, mut divisor) = (Vec::new(), 2);
    while divisor <= number / divisor {
        if number.is_multiple_of(divisor) {
            factors.push(divisor);
            number /= divisor;
        } else {
            divisor += 1;
        }
    }
    factors.push(number);
    factors
}
