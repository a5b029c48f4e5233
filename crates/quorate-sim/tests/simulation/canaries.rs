//! Planted bugs: the simulator finds them, and `CANARIES.md` lists all of them.

use quorate_sim::{AnyFamily, Bug, Canary, Family, family_of, find_bug, hunt, planted};

/// Peers and simulated seconds of a short seed.
const SHORT: (usize, u64) = (5, 20);

const TABLE: &str = include_str!("../../CANARIES.md");

/// Returns the seed that exposed `bug` when the table was made.
fn known_seed(bug: Bug) -> u64 {
    let name = format!("`{}`", bug.name());
    let cells = TABLE
        .lines()
        .map(|row| Vec::from_iter(row.split('|').map(str::trim)))
        .find(|cells| cells.get(1).is_some_and(|cell| cell.contains(&name)));
    cells.unwrap()[4].parse::<u64>().unwrap() - 1
}

#[test]
fn a_planted_bug_is_found_by_the_invariant_that_it_breaks() {
    for (canary, invariant) in [
        (Canary::AckBeforeSync, "committed-on-a-quorum"),
        (Canary::TermNotWritten, "promise-after-sync"),
        (Canary::FigureEight, "commits-its-own-term"),
        (Canary::QuorumOffByOne, "committed-on-a-quorum"),
        (Canary::DamageIsTornTail, "synced-is-recovered"),
        (
            Canary::InstallKeepsConfiguration,
            "configuration-is-the-logs-latest",
        ),
        (Canary::NatsLazyFsync, "synced-is-recovered"),
        (Canary::UnboundProof, "strangers-learn-nothing"),
    ] {
        let hunt = hunt(canary, family_of(canary), 0, 20, SHORT);
        let report = hunt.caught.unwrap();
        assert_eq!(report.violations[0].invariant, invariant, "{canary:?}");
        assert_eq!(report.bug, Some(canary));
        assert!(report.replay.ends_with(canary.name()));
    }
}

/// `find_bug` also runs the seed without the bug, and counts it only if that run is clean.
#[test]
#[ignore = "slow"]
fn each_bug_outside_the_released_enum_is_found_within_a_few_dozen_seeds() {
    for (bug, invariant) in [
        (Bug::StaleVoteCounted, "elected-by-a-quorum"),
        (Bug::StaleLeaderAccepted, "follows-the-terms-leader"),
        (Bug::RemovedPromoted, "held-stays-learner"),
        (Bug::LastConditionSkipped, "serializable"),
        (Bug::LockStolen, "mutual-exclusion"),
        (Bug::TokenWithoutEpoch, "tokens-grow"),
        (Bug::ElectionRenewsLeases, "leases-expire"),
        (Bug::StaleLeaderExpires, "lease-lasts-its-ttl"),
        (Bug::ExpiresWithoutQuorum, "outage-expires-nothing"),
        (Bug::UnlistedJoins, "only-listed-join"),
        (Bug::RevokedLinkKept, "revoked-hears-nothing"),
        (Bug::RetiredSecretAccepted, "revoked-hears-nothing"),
        (Bug::FingerprintNotEchoed, "key-has-one-request"),
        (Bug::RevokedTokenWrites, "nothing-after-revocation"),
        (Bug::NoReserveForOtherTokens, "client-table-with-tokens"),
        (Bug::LostInsertApplied, "queued-write-real-result"),
        (Bug::PromotedWithoutLinks, "promoted-reaches-voters"),
        (Bug::ZonesIgnored, "zone-loss-survived"),
        (Bug::SwapWithoutGain, "voters-stop-changing"),
        (Bug::UncommittedRelayed, "relays-only-committed"),
        (Bug::RelayedLogUnchecked, "promoted-after-check"),
        (Bug::UntrustedParent, "parent-is-trusted"),
        (Bug::ParentCycle, "tree-is-steady"),
        (Bug::StuckParentKept, "trouble-is-own"),
        (Bug::StuckVoterKept, "stuck-voter-replaced"),
        (Bug::MemoryMajority, "quorum-has-a-disk"),
        (Bug::SmallPeerPromoted, "quota-covers-the-state"),
        (Bug::AbsentVotersKept, "visit-does-no-harm"),
        (Bug::SlowLeaderKept, "slow-leader-replaced"),
        (Bug::LastVoteToMemory, "disks-decide"),
        (Bug::ExpectIsConsent, "writes-stay-safe"),
        (Bug::ShrinkWithoutWait, "writes-stay-safe"),
        (Bug::StopLeavesTwoVoters, "stop-leaves-no-pair"),
        (Bug::ReturnedVoterCounted, "claim-counts-able-voters"),
        (Bug::GrowthIgnoresZones, "writes-stay-safe"),
    ] {
        // The order of the seeds only saves time, so an outdated table fails nothing.
        let first = known_seed(bug).min(72);
        let run = |seed| find_bug(bug, AnyFamily::exposing(bug), seed..seed + 1, SHORT);
        // In some seeds, a bug breaks another invariant first.
        let mut reports = (first..72).chain(0..first).filter_map(run);
        let report = reports.find(|report| report.violations[0].invariant == invariant);
        let report = report.unwrap_or_else(|| panic!("{invariant} misses {}", bug.name()));
        assert!(report.replay.ends_with(bug.name()));
    }
}

#[test]
fn a_scenario_differs_from_one_without_the_bug_only_by_the_bug() {
    let with = planted(Canary::Etcd20418, Family::PauseReads, 7, SHORT);
    let mut without = planted(Canary::Etcd20418, Family::PauseReads, 7, SHORT);
    assert_eq!(with, without);
    without.bug = None;
    assert_eq!(without, Family::PauseReads.draw(7, SHORT.0, SHORT.1));
}

#[test]
fn the_table_describes_each_bug_once() {
    let flat = TABLE.split_whitespace().collect::<Vec<_>>().join(" ");
    for canary in Bug::all() {
        let name = match canary.link() {
            Some(link) => format!("[`{}`]({link})", canary.name()),
            None => format!("`{}`", canary.name()),
        };
        let row = format!("| {name} | {} |", canary.story());
        assert_eq!(flat.matches(&row).count(), 1, "{row}");
    }
}
