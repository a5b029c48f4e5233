//! Mirrors of lists, of other histories, and their removal.

use std::fs;

use quorate_client::{
    ErrorKind,
    collections::End,
    offline::{Mirror, Offline},
};
use quorate_testkit::{Fault, FaultKind, Result, check};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, client, millis, secs, until};

fn values(mirror: &Mirror<u64, u64>) -> Result<Vec<u64>> {
    let items = mirror.stored()?.items()?;
    assert!((0..).zip(&items).all(|(index, it)| it.key == index));
    Ok(items.into_iter().map(|it| it.value).collect())
}

#[test]
fn a_long_list_follows_its_pushes_on_a_link_that_is_too_thin_to_reload_it() {
    check(0..1, |sim| {
        sim.client("peer-0", |host| async move {
            let _peer = Peer::start(&host).await?;
            let list = client(&host, ADMIN).list::<u64>("chat");
            until(async || list.size().await.ok()).await;
            for number in 0..1_200 {
                list.push(End::Back, &number).await?;
            }
            for number in 1_200..1_600 {
                list.push(End::Back, &number).await?;
                list.pop(End::Front).await?;
                sleep(millis(100)).await;
            }
            Ok(())
        });
        sim.client("phone", |host| async move {
            let client = client(&host, ADMIN);
            let offline = Offline::open(&client, host.dir()).await?;
            let mirror = client.list::<u64>("chat").mirror(&offline).await?;
            until(async || {
                values(&mirror)
                    .ok()
                    .filter(|it| it.len() > 1_000 && it[0] > 0)
            })
            .await;
            // The whole list would take four seconds.
            host.inject(Fault::thin_link("phone", 64_000), secs(20));
            for _ in 0..10 {
                let before = values(&mirror)?;
                assert!(before.windows(2).all(|it| it[1] == it[0] + 1));
                sleep(secs(1)).await;
                assert!(values(&mirror)?[0] > before[0]);
            }
            Ok(())
        });
    });
}

#[test]
fn a_mirrored_list_has_only_states_of_the_group_under_random_edits_and_faults() {
    check(0..quorate_tests::thorough(2, 4), |sim| {
        let states = std::rc::Rc::new(std::cell::RefCell::new(vec![Vec::new()]));
        let seen = states.clone();
        sim.host("peer-0", move |host| {
            let states = states.clone();
            async move {
                let peer = Peer::start(&host).await?;
                let (list, mut model) = (client(&host, ADMIN).list::<u64>("l"), Vec::new());
                until(async || list.size().await.ok()).await;
                for number in 0..300 {
                    let end = [End::Back, End::Front][usize::from(host.random(8) == 0)];
                    let is_push = model.is_empty() || host.random(3) > 0;
                    match (is_push, end) {
                        (true, End::Back) => model.push(number),
                        (true, _) => model.insert(0, number),
                        (false, End::Back) => drop(model.remove(0)),
                        (false, _) => drop(model.pop()),
                    }
                    states.borrow_mut().push(model.clone());
                    match (is_push, end) {
                        (true, _) => drop(list.push(end, &number).await?),
                        (false, End::Back) => drop(list.pop(End::Front).await?),
                        (false, _) => drop(list.pop(End::Back).await?),
                    }
                    sleep(millis(host.random(200))).await;
                }
                peer.serve().await
            }
        });
        sim.client("phone", move |host| {
            let states = seen.clone();
            async move {
                let client = client(&host, ADMIN);
                let offline = Offline::open(&client, host.dir()).await?;
                let mirror = client.list::<u64>("l").mirror(&offline).await?;
                until(async || values(&mirror).ok()).await;
                while states.borrow().get(300) != Some(&values(&mirror)?) {
                    assert!(states.borrow().contains(&values(&mirror)?));
                    sleep(millis(20)).await;
                }
                Ok(())
            }
        });
        sim.script(secs(10)..secs(11), Fault::crash("phone"));
        sim.random_faults(
            &[FaultKind::Partition, FaultKind::Cut, FaultKind::Delay],
            secs(30),
        );
    });
}

#[test]
fn a_pinned_mirror_outlasts_the_loss_of_the_group_until_it_is_removed() {
    check(0..1, |sim| {
        sim.host("peer-0", |host| async move {
            // Each start has lost all data.
            fs::remove_dir_all(host.dir())?;
            Peer::start(&host).await?.serve().await
        });
        sim.client("phone", |host| async move {
            let first = client(&host, ADMIN);
            until(async || first.map("m").insert("k", &1).await.ok()).await;
            let offline = Offline::open(&first, host.dir()).await?;
            first.map::<u32>("m").mirror(&offline).await?.sync().await?;
            offline.close().await;
            host.inject(Fault::crash("peer-0"), secs(1));
            host.healed().await;

            let client = client(&host, ADMIN);
            until(async || client.map("m").insert("new", &2).await.ok()).await;
            let offline = Offline::open(&client, host.dir()).await?;
            offline.pin_history();
            let map = client.map::<u32>("m");
            let (mirror, other) = (map.mirror(&offline).await?, map.mirror(&offline).await?);
            sleep(secs(30)).await;
            let error = mirror.sync().await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::OtherHistory, "{error}");
            assert_eq!(mirror.stored()?.items()?[0].key, "k");

            mirror.remove().await?;
            assert_eq!(
                fs::read_dir(host.dir())?.count(),
                1,
                "only the outbox stays"
            );
            let mirror = map.mirror(&offline).await?;
            assert!(other.stored().is_err() && other.remove().await.is_err());
            mirror.sync().await?;
            assert_eq!(mirror.stored()?.items()?[0].key, "new");
            Ok(())
        });
    });
}
