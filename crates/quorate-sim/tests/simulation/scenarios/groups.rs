//! Groups that share processes, links and disks.

use quorate_sim::{Keep, Scenario, run_scenario};

use crate::scaled;

#[test]
#[ignore = "slow"]
fn groups_that_share_peers_recover_without_data_loss() {
    let draw = |seed| Scenario::draw(seed, 4, 20);
    let shared: Vec<Scenario> = (0..120)
        .map(draw)
        .filter(|scenario| !scenario.beside.is_empty())
        .collect();
    assert!((5..40).contains(&shared.len()), "{} of 120", shared.len());
    for scenario in shared.into_iter().take(scaled(3, usize::MAX)) {
        let groups = scenario.beside.len() as u64;
        let report = run_scenario(scenario, 20, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
        let back = report.marks.get("groups: another one has come back");
        assert_eq!(back, Some(&groups), "seed {}", report.seed);
    }
}
