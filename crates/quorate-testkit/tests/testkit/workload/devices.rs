//! The programs of devices, each with an outbox and mirrors.

use quorate_client::{
    Client,
    offline::{Mirror, Offline, WriteState},
};
use quorate_testkit::Result;

use super::{App, Told, clients::write};
use crate::common::{client, until};

/// A value that takes the link of `remote` about six seconds: more than one attempt of a call.
const LARGE: usize = 400_000;

struct Device {
    client: Client,
    offline: Offline,
    total: Mirror<i64, ()>,
}

impl Device {
    async fn open(app: &App, token: &str) -> Result<Self> {
        let client = client(&app.host, &app.token(token).await);
        let offline = Offline::open(&client, app.host.dir()).await?;
        let total = client.counter("total").mirror(&offline).await?;
        Ok(Self {
            client,
            offline,
            total,
        })
    }

    async fn push(&self, app: &App) -> Result {
        let (key, outbox) = (app.begin(), self.offline.outbox());
        outbox.push(&key, &write(&self.client, &key)).await?;
        app.tell(&key, Told::Queued);
        Ok(())
    }

    /// Waits until the mirror has every write that has been acknowledged so far.
    async fn sync(&self, app: &App) -> Result {
        let least = app.count(|it| it == Told::Applied);
        until(async || self.total.sync().await.ok()).await;
        let total = self.total.stored()?.get(&())?.map_or(0, |it| it.value);
        assert!(total >= least, "the mirror has {total} of {least} writes");
        Ok(())
    }
}

pub(super) async fn editor(app: App) -> Result {
    let device = Device::open(&app, "writer").await?;
    let (large, outbox) = (
        device.client.map::<String>("large"),
        device.offline.outbox(),
    );
    let name = app.host.name();
    if outbox.writes().is_empty() {
        let insert = large.insert(name, &"x".repeat(LARGE));
        outbox
            .push("large", &device.client.transaction().then(insert))
            .await?;
    }
    let mirror = large.mirror_prefix(&device.offline, name).await?;
    while app.is_busy() {
        drop(device.push(&app).await);
        if let Ok(Some(total)) = device.total.view().and_then(|it| it.get(&())) {
            let most = app.count(|it| it != Told::NotApplied);
            assert!(total.value <= most, "the view counts a write twice");
        }
        app.rest(1_000).await;
    }
    device
        .push(&app)
        .await
        .expect("a push works once the disk has room");
    for write in outbox.writes() {
        let state = outbox.wait(write.id).await?.state;
        assert!(matches!(state, WriteState::Applied { .. }), "{state:?}");
    }
    device.sync(&app).await?;
    until(async || mirror.sync().await.ok()).await;
    assert_eq!(mirror.stored()?.items()?.len(), 1);
    app.settle().await
}

/// Queues a write that its token may not send, and must go on reading.
pub(super) async fn viewer(app: App) -> Result {
    let device = Device::open(&app, "reader").await?;
    let key = app.begin();
    app.tell(&key, Told::NotApplied);
    let outbox = device.offline.outbox();
    outbox.push(&key, &write(&device.client, &key)).await?;
    until(async || (!app.is_busy()).then_some(())).await;
    device.sync(&app).await?;
    app.settle().await
}
