//! The worker that stores configuration records, and so lets the other two workers advance.

use quorate_backup::{ConfigRecord, Writer};
use quorate_core::{Body, Versions};

use super::session::{Session, StepError};
use crate::mailbox::tap::TapRequest;

/// Stores the records of the next range of the log. Returns false if there is nothing to do.
pub(super) async fn step(session: &Session, writer: &Writer) -> Result<bool, StepError> {
    let position = writer.position();
    let mut latest = position.configuration;
    let configured = session.state.borrow().configured;
    // Stored data proves that its records are stored, whichever member wrote it.
    let proofs = [
        position.log,
        position.snapshot,
        latest.as_ref().map(|it| it.index),
    ];
    let after = proofs.into_iter().flatten().fold(configured, Ord::max);
    if after > configured {
        session.state.send_modify(|state| state.configured = after);
    }
    if session.group().applied <= after {
        return Ok(false);
    }
    let scan = |reply| TapRequest::Scan { after, reply };
    let scanned = session.context.ask(scan).await;
    let Some(scanned) = scanned.filter(|it| it.genesis == session.genesis && it.upto > after)
    else {
        return Ok(false);
    };
    if let Some((configuration, version)) = scanned.current {
        let record = ConfigRecord::new(scanned.upto, configuration, version);
        writer.add_configuration(record).await?;
    }
    for (index, body) in scanned.changes {
        let before = latest.as_ref().map(|it| it.machine_version);
        let version = body.version_after(before.unwrap_or(Versions::BEGINNING));
        let configuration = match (body, &latest) {
            (Body::Configuration(configuration), _) => *configuration,
            (_, Some(latest)) => latest.configuration.clone(),
            (_, None) => continue,
        };
        let record = ConfigRecord::new(index, configuration, version);
        writer.add_configuration(record.clone()).await?;
        latest = Some(record);
    }
    let upto = scanned.upto;
    session.state.send_modify(|state| state.configured = upto);
    Ok(true)
}
