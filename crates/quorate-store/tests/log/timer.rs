//! The timer that seals the log and retries writes that found no space.

use quorate_core::{DiskWrite, Genesis, Time};
use quorate_store::{
    MemoryFiles, StoreTimer,
    limits::{SEAL_BUSY, SEAL_IDLE, SPACE_RETRY},
};

use crate::common::{Driver, command, genesis, group, options};

const START: Time = Time(1_000);

/// Returns an idle store whose last entry is synced but not sealed.
fn unsealed() -> Driver {
    let mut driver = Driver::start(options(1 << 10), MemoryFiles::new()).expect("it is empty");
    driver.submit(group(1), DiskWrite::Genesis(genesis(group(1), 1)));
    driver.append(group(1), Genesis::CURSOR, vec![command(1, 7, 10)]);
    driver
}

fn submit(driver: &mut Driver, size: usize) {
    let previous = driver.log(group(1)).end();
    let entries = vec![command(1, 7, size)].into();
    driver.submit(group(1), DiskWrite::Append { previous, entries });
}

/// Executes all requests, including those of a tick, and updates the timer.
fn run(driver: &mut Driver, timer: &mut StoreTimer, now: Time) {
    driver.queue.extend(driver.effects.files.drain(..));
    while let Some(request) = driver.queue.front() {
        timer.completed(request.id);
        driver.pump(1);
    }
    timer.update(now, &driver.store);
}

#[test]
fn an_idle_log_is_sealed_at_the_deadline() {
    let (mut driver, mut timer) = (unsealed(), StoreTimer::default());
    timer.update(START, &driver.store);
    let due = START.after(SEAL_IDLE);
    for now in [Time(due.0 - 1), due] {
        assert!(driver.store.is_unsealed());
        assert_eq!(timer.deadline(), Some(due));
        timer.tick(now, &mut driver.store, &mut driver.effects);
        run(&mut driver, &mut timer, now);
    }
    assert!(!driver.store.is_unsealed());
    assert_eq!(timer.deadline(), None);
}

#[test]
fn writes_cancel_the_idle_deadline_but_not_the_busy_one() {
    let (mut driver, mut timer) = (unsealed(), StoreTimer::default());
    timer.update(START, &driver.store);
    submit(&mut driver, 10);
    timer.update(START.after(SEAL_IDLE / 2), &driver.store);
    assert_eq!(timer.deadline(), Some(START.after(SEAL_BUSY)));
}

#[test]
fn a_full_disk_is_reported_once_and_retried_until_there_is_space() {
    let (mut driver, mut timer) = (unsealed(), StoreTimer::default());
    driver.seal();
    driver.settle();
    driver.files.set_capacity(Some(driver.files.bytes()));
    submit(&mut driver, 1 << 16);
    let mut now = START;
    run(&mut driver, &mut timer, now);
    assert_eq!(timer.take_space_change(&driver.store), Some(false));
    for has_space in [false, false, true] {
        if has_space {
            driver.files.set_capacity(None);
        }
        now = now.after(SPACE_RETRY);
        assert_eq!(timer.deadline(), Some(now));
        timer.tick(now, &mut driver.store, &mut driver.effects);
        assert_eq!(timer.take_space_change(&driver.store), None);
        run(&mut driver, &mut timer, now);
        let change = timer.take_space_change(&driver.store);
        assert_eq!(change, has_space.then_some(true));
    }
}
