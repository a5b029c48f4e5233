//! The collections that producers and workers share, and a worker's loop.

use std::time::Duration;

use quorate::prelude::*;

/// The numbers whose prime factors are wanted.
pub(crate) const JOBS: Named<Queue<u64>> = Named::new("jobs");
/// The prime factors of each number, and the delivery that found them.
pub(crate) const RESULTS: Named<Map<u64, (Vec<u64>, u32)>> = Named::new("results");
/// The number of finished jobs. A job that was finished twice would show here.
pub(crate) const FINISHED: Named<Counter> = Named::new("finished");

/// The time after which the job of a dead worker is delivered again.
pub(crate) const TTL: Duration = Duration::from_secs(3);

/// Works until the network closes.
pub(crate) async fn run(group: Group) -> Result<(), WriteError<()>> {
    let jobs = group.collection(JOBS);
    let (results, finished) = (group.collection(RESULTS), group.collection(FINISHED));
    loop {
        let claim = jobs.claim(TTL).await?;
        let number = *claim.value();
        let result = results.insert(number, (factors(number), claim.deliveries()));
        // The ack is refused if the claim has ended, and then the other writes are not applied.
        let writes = (claim.ack_write(), result, finished.add(1));
        if let Err(error) = group.atomically(writes).await {
            // Dropping the claim gives the job back, unless the ack was applied after all.
            eprintln!("job {}: {error}", claim.id());
        }
    }
}

fn factors(mut number: u64) -> Vec<u64> {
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
