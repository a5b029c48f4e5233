//! Runs the README's command.

use std::process::Command;

use quorate_tests::transcript::transcripts;

#[test]
#[ignore = "slow"]
fn every_job_is_finished_once_although_a_worker_is_killed() {
    let shown = &transcripts(include_str!("../../../../examples/job-queue/README.md"))[0];
    let mut command = Command::new(crate::program("job-queue"));
    let output = command
        .args(shown.arguments_of("-p job-queue"))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    shown.assert_shown(&String::from_utf8_lossy(&output.stdout));
}
