//! The tutorial's program, fixed.

use std::time::Duration;

use quorate::prelude::*;

/// Issues an invoice with the next number. The lock keeps two clerks from taking the same one.
pub async fn issue(group: &Group) -> Result<(), Box<dyn std::error::Error>> {
    let (next, issued) = (group.counter("next"), group.counter("issued"));
    let lock = group.lock("numbers").with_ttl(Duration::from_secs(2));
    let guard = lock.lock().await?;
    let number = next.get(Read::Linearizable).await?;
    // Rendering the invoice takes a while.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let writes = (next.set(number + 1), issued.add(1));
    let fenced = group.transaction().when(guard.is_held());
    fenced.then(writes).commit().await?;
    guard.unlock().await?;
    Ok(())
}
