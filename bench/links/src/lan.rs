//! Hosts on one bridge, whose uplinks and downlinks can be limited. It adds no delay or loss.

use crate::namespace::{DEVICE, Host, Namespace};

#[derive(Debug)]
pub(crate) struct Lan {
    switch: Namespace,
    pub(crate) hosts: Vec<Host>,
}

impl Lan {
    pub(crate) fn new(hosts: usize) -> anyhow::Result<Self> {
        let switch = Namespace::new()?;
        switch.run("ip link add switch up type bridge")?;
        let connect = |index| {
            let namespace = Namespace::new()?;
            let peer = format!("peer name {DEVICE} netns {}", namespace.path());
            switch.run(&format!("ip link add port{index} type veth {peer}"))?;
            switch.run(&format!("ip link set port{index} master switch up"))?;
            // With segmentation offload, the counters would miss the headers of most frames.
            namespace.run(&format!("ip link set {DEVICE} gso_max_segs 1"))?;
            Host::configure(namespace, u8::try_from(index + 1)?)
        };
        let hosts = (0..hosts).map(connect).collect::<anyhow::Result<_>>()?;
        Ok(Self { switch, hosts })
    }

    pub(crate) fn limit_uplinks(&self, mbit: u32) -> anyhow::Result<()> {
        let mut hosts = self.hosts.iter();
        hosts.try_for_each(|host| limit(&host.namespace, DEVICE, mbit * 1_000))
    }

    pub(crate) fn limit_uplink(&self, index: usize, mbit: u32) -> anyhow::Result<()> {
        self.limit_uplink_kbit(index, mbit * 1_000)
    }

    pub(crate) fn limit_uplink_kbit(&self, index: usize, kbit: u32) -> anyhow::Result<()> {
        limit(&self.hosts[index].namespace, DEVICE, kbit)
    }

    pub(crate) fn limit_downlink(&self, index: usize, mbit: u32) -> anyhow::Result<()> {
        limit(&self.switch, &format!("port{index}"), mbit * 1_000)
    }
}

fn limit(namespace: &Namespace, device: &str, kbit: u32) -> anyhow::Result<()> {
    let bucket = format!("tbf rate {kbit}kbit burst 32k latency 50ms");
    namespace.run(&format!("tc qdisc replace dev {device} root {bucket}"))
}
