//! Runs the service on simulated hosts.

use std::time::Duration;

use quorate_testkit::{FaultKind, Host, Result};

async fn server(host: Host) -> Result {
    let options = host.app_options(80, "secret")?;
    Ok(super::app().serve(options, host.stop_requested()).await?)
}

async fn customer(host: Host) -> Result {
    let client = quorate_client::Client::builder()
        .addresses(host.urls("server", 80))
        .token("secret")
        .timeout(Duration::from_secs(120))
        .build()?;
    for seat in 0..10 {
        // A retry that ran the procedure a second time would find the seat taken.
        client.call_procedure::<()>("reserve", seat).await?;
        if seat % 2 == 0 {
            client.call_procedure::<()>("pay", seat).await?;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    host.healed().await;
    tokio::time::sleep(Duration::from_secs(90)).await;
    let seats: Vec<u16> = client.call_procedure("mine", ()).await?;
    assert_eq!(seats, [0, 2, 4, 6, 8]);
    Ok(())
}

#[test]
fn exactly_the_paid_seats_stay_booked() {
    quorate_testkit::check(0..4, |sim| {
        sim.hosts("server", 3, server);
        sim.client("customer", customer);
        sim.random_faults(FaultKind::ALL, Duration::from_secs(15));
    });
}
