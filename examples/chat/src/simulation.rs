//! The chat on simulated hosts. Its peers have no disks, so none crashes.

use std::{cell::OnceCell, rc::Rc, time::Duration};

use quorate::prelude::*;
use quorate_testkit::{FaultKind::*, Host, Result, check};

use super::room::{Content, Message, Room};

async fn person(host: Host, order: Rc<[OnceCell<Message>; 30]>) -> Result {
    let net = Network::builder("chat").build().await?;
    let lobby = net.group(GroupKey::named("lobby"));
    let group = lobby.bootstrap(Bootstrap::Expect(3)).open().await?;
    let mut room = Room::new(&net, &group, host.name());
    room.clock = Default::default;
    group.when().caught_up().await?;
    let mut subscription = room.subscribe().await?;
    for line in 0..10 {
        while room.send(Content::Text(line.to_string())).await.is_err() {}
        tokio::time::sleep(Duration::from_millis(host.random(2_000))).await;
    }
    for slot in order.iter() {
        let message = subscription.next().await?.ok_or("the chat has ended")?;
        assert_eq!(slot.get_or_init(|| message.clone()), &message);
    }
    // The others may still need this peer's vote.
    tokio::time::sleep(Duration::from_secs(40).saturating_sub(host.elapsed())).await;
    Ok(())
}

#[test]
fn everybody_reads_all_messages_in_one_order() {
    check(0..3, |sim| {
        let order = Rc::<[_; 30]>::default();
        for name in ["ada", "grace", "alan"] {
            let order = Rc::clone(&order);
            sim.client(name, move |host| person(host, Rc::clone(&order)));
        }
        sim.random_faults(&[Partition, Cut, Pause, Delay], Duration::from_secs(15));
    });
}
