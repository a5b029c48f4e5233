//! The catalog and streams between the hosts of a LAN.

use quorate_tests::{Up, eventually, finish};

use crate::lan::Lan;

const LAN: &str = "--lan --key-file secret";

#[test]
fn a_subscriber_gets_what_another_host_publishes() {
    let Some(lan) = Lan::new(1_500) else { return };
    let mut sub = Up::spawn(lan.hosts[0].quorate(&format!("sub news --count 1 {LAN}")));
    let listed = eventually("the third host lists the subscriber", || {
        let listed = finish(lan.hosts[2].quorate(&format!("peers {LAN}")), b"").code(0);
        listed.out.contains("sub:news").then_some(listed.out)
    });
    assert!(listed.contains("10.77.0.1:"), "{listed}");
    finish(lan.hosts[1].quorate(&format!("pub news hello {LAN}")), b"").code(0);
    sub.wait_line(|line| line == "hello");
    assert!(sub.wait_end().success());
}

#[test]
fn a_group_on_the_lan_lists_a_short_lived_peer_only_in_its_catalog() {
    let Some(lan) = Lan::new(1_500) else { return };
    let watch = Up::spawn(lan.hosts[0].quorate(&format!("peers --watch {LAN}")));
    let _up = lan.hosts[1].up(&format!("{LAN} --tag role=store"));
    watch.wait_line(|line| line.contains("role=store"));
    lan.hosts[1].put("key", b"value");
    eventually("the catalog has both peers", || {
        (lan.hosts[1].get("/v1/peers")["peers"].as_array()?.len() == 2).then_some(())
    });
    assert_eq!(
        lan.hosts[1].get("/v1/status")["peers"],
        serde_json::json!([])
    );
}
