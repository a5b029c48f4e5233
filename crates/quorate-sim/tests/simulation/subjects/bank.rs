//! A state machine that violates its invariant, and the shrinking of the failing scenario.

use std::time::Duration;

use quorate_core::{Bootstrap, MemberChange};
use quorate_sim::{
    Action, ClientResult, Keep, Kinds, Operation, Scenario, ScenarioFile, Simulation, Storage,
    Subject, Transition, World,
};
use quorate_state::{ApplyContext, StateMachine, Table, View};
use serde::{Deserialize, Serialize};

use crate::scaled;

const ACCOUNTS: u64 = 6;
const BALANCES: Table<u64, u64> = Table::new(1);

/// Accounts that start with 100 each. Unless `fixed`, a transfer to the same account creates money.
pub(crate) struct Bank {
    pub(crate) fixed: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, Debug)]
pub(crate) struct Transfer {
    from: u64,
    to: u64,
    amount: u64,
}

pub(crate) fn balance(state: View<'_>, of: u64) -> u64 {
    BALANCES.try_get(state, &of).unwrap().unwrap_or(100)
}

impl StateMachine for Bank {
    type Command = Transfer;
    type Outcome = bool;
    type Query = u64;
    type Answer = u64;

    fn name(&self) -> &str {
        "test.bank"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: Transfer) -> bool {
        let Transfer { from, to, amount } = command;
        let (had, has) = (balance(cx.view(), from), balance(cx.view(), to));
        if had < amount || (self.fixed && from == to) {
            return false;
        }
        BALANCES.try_insert(cx, &from, &(had - amount)).is_ok()
            && BALANCES.try_insert(cx, &to, &(has + amount)).is_ok()
    }

    fn query(&self, state: View<'_>, of: u64) -> u64 {
        balance(state, of)
    }
}

pub(crate) fn total_is_conserved(state: View<'_>) -> Result<(), String> {
    let sum: u64 = (0..ACCOUNTS).map(|of| balance(state, of)).sum();
    match sum == ACCOUNTS * 100 {
        true => Ok(()),
        false => Err(format!("there are {sum}")),
    }
}

pub(crate) fn subject(fixed: bool) -> Subject<Bank> {
    Subject::new(move || Bank { fixed })
        .commands(|dice| Transfer {
            from: dice.below(ACCOUNTS),
            to: dice.below(ACCOUNTS),
            amount: dice.between(1, 50),
        })
        .invariant("money-is-kept", total_is_conserved)
}

#[test]
fn a_failing_scenario_shrinks_to_one_command_without_faults() {
    let simulation = Simulation::of(&subject(false)).seconds(20);
    for seed in 0..scaled(2, 6) {
        let findings = simulation.run(seed..seed + 1).unwrap();
        assert_eq!(findings.found.len(), 1, "{findings}");
        let finding = &findings.found[0];
        assert_eq!(finding.violation.invariant, "money-is-kept");
        assert_eq!(finding.after, (1, 0, 1), "{findings}");
        let Action::Command { text, .. } = &finding.file.scenario.operations[0].action else {
            panic!("{findings}");
        };
        assert!(text.starts_with("Transfer { from: "), "{text}");

        // The scenario file round-trips, and reproduces the violation until the bug is fixed.
        let file = finding.file.to_json();
        assert_eq!(ScenarioFile::parse(&file).unwrap(), finding.file);
        let again = simulation.replay(&file).unwrap();
        assert_eq!(again.violations.first(), Some(&finding.violation));
        let fixed = Simulation::of(&subject(true)).replay(&file).unwrap();
        assert_eq!(fixed.violations, []);
    }
}

#[test]
fn a_scenario_with_a_subject_changes_its_members() {
    let mut scenario = Scenario::calm(0, Storage::Disk, &[Bootstrap::Expect(3); 3]);
    scenario.subject = Some("test.bank".to_owned());
    scenario.safety = Duration::from_secs(10);
    let changes = [MemberChange::Demote, MemberChange::Promote];
    for (second, change) in [3, 6].into_iter().zip(changes) {
        scenario.operations.push(Operation {
            at: Duration::from_secs(second),
            peer: 0,
            action: Action::change_member(change, 2),
            patience: Duration::from_secs(2),
            client: None,
        });
    }
    let story = "A voter is demoted and promoted.".to_owned();
    let file = ScenarioFile { story, scenario }.to_json();
    let report = Simulation::of(&subject(true)).replay(&file).unwrap();
    assert_eq!(report.violations, []);
    assert_eq!(report.marks.get("operator: member changed"), Some(&2));
}

/// Returns the record in the page of a run without faults.
fn record_of(bank: &Subject<Bank>) -> serde_json::Value {
    let none = Kinds::Only(Default::default());
    let simulation = Simulation::of(bank).peers(3).seconds(10).faults(none);
    let page = simulation.html(&simulation.scenario(1).unwrap());
    let (_, record) = page.split_once("id=\"record\">").unwrap();
    let (record, _) = record.split_once("</script>").unwrap();
    assert!(!record.contains('<'));
    serde_json::from_str(record).unwrap()
}

#[test]
fn a_page_shows_the_commands_and_keeps_the_violation_as_text() {
    let markup = "</script><img src=x onerror=alert(1)>";
    let bank = subject(true).invariant("nothing-moves", move |state| match balance(state, 0) {
        100 => Ok(()),
        _ => Err(markup.to_owned()),
    });
    let record = record_of(&bank);
    assert_eq!(record["violation"]["invariant"], "nothing-moves");
    assert!(
        record["violation"]["detail"]
            .as_str()
            .unwrap()
            .contains(markup)
    );

    let timeline = &record_of(&subject(true))["timeline"];
    assert!(timeline["texts"].to_string().contains("Transfer { from: "));
    assert!(
        timeline["states"]
            .to_string()
            .contains("\"role\":\"leader\"")
    );
    let messages = timeline["messages"]["rows"].as_array().unwrap();
    let delays = messages
        .iter()
        .filter_map(|it| it[1].as_u64().zip(it[0].as_u64()));
    let delays: Vec<_> = delays.collect();
    assert!(delays.len() * 2 > messages.len());
    assert!(delays.iter().all(|(arrived, sent)| arrived >= sent));
}

#[test]
#[ignore = "slow"]
fn a_correct_machine_passes_under_all_faults_at_the_requested_rate() {
    let simulation = Simulation::of(&subject(true)).seconds(30).operations(40);
    let mut operations = 0;
    for seed in 0..20 {
        let scenario = simulation.scenario(seed).unwrap();
        assert!(scenario.operations.is_sorted_by_key(|one| one.at));
        operations += scenario.operations.len();
    }
    let wanted = 20 * 30 * 40;
    let near = wanted * 9 / 10..wanted * 11 / 10;
    assert!(near.contains(&operations), "{operations} of {wanted}");

    let seeds = scaled(2, 8);
    let findings = simulation.run(0..seeds).unwrap();
    assert!(findings.is_clean(), "{findings:#}");
    let batch = &findings.batch;
    assert!(batch.operations.written > seeds * 30 * 40 / 4, "{batch:?}");
    assert!(batch.faults.values().sum::<u64>() > seeds * 100 / 8);
    assert!(batch.marks["client table: applied"] > 100);
    let again = simulation.run(0..seeds).unwrap();
    assert_eq!(batch.trace_hash, again.batch.trace_hash);
}

#[test]
fn a_transition_check_sees_the_outcome_and_both_states() {
    let debits_match = |one: &Transition<'_, Transfer, bool>| {
        let Transfer { from, to, amount } = *one.command;
        let less = balance(one.before, from) - balance(one.after, from);
        let expected = if *one.outcome { amount } else { 0 };
        (from == to || less == expected)
            .then_some(())
            .ok_or_else(|| format!("{less} left the account"))
    };
    let right = subject(true).transition("what-is-told-is-done", debits_match);
    let findings = Simulation::of(&right).faults(Kinds::none()).seconds(10);
    let findings = findings.run(0..2).unwrap();
    assert!(findings.is_clean(), "{findings:#}");

    let never = |one: &Transition<'_, Transfer, bool>| match one.outcome {
        false => Err("refused".to_owned()),
        true => Ok(()),
    };
    let simulation = Simulation::of(&subject(true).transition("nothing-is-refused", never));
    let findings = simulation.run(0..1).unwrap();
    assert_eq!(findings.found[0].violation.invariant, "nothing-is-refused");
    assert_eq!(findings.found[0].after, (1, 0, 1));
}

#[test]
fn a_simulation_without_operations_applies_no_command() {
    // The liveness phase must not send commands either.
    let never = |_: &Transition<'_, Transfer, bool>| Err("a command".to_owned());
    let subject = subject(true).transition("no-command-comes", never);
    let simulation = Simulation::of(&subject).seconds(10).operations(0);
    let findings = simulation.run(0..4).unwrap();
    assert!(findings.is_clean(), "{findings:#}");
    assert!(findings.batch.operations.read >= 4 * 5);
    assert!(findings.batch.marks["client table: registered"] >= 4 * 5);
}

#[test]
fn a_world_with_a_subject_can_be_scripted() {
    let scenario = Scenario::calm(3, Storage::Disk, &[Bootstrap::Expect(3); 3]);
    let mut world = World::of(&subject(true), scenario, Keep::Nothing);
    let second = Duration::from_secs(1);
    assert!(world.run_until(10 * second, |world| world.leader().is_some()));
    let transfer = Transfer {
        from: 0,
        to: 1,
        amount: 30,
    };
    let command = Action::command(&transfer).unwrap();
    let asked = world.ask(2, command, second).unwrap();
    let everywhere = |world: &World| {
        let at = |peer| {
            world
                .items(peer)
                .is_some_and(|items| balance(items, 1) == 130)
        };
        (0..3).all(at)
    };
    assert!(world.run_until(10 * second, everywhere));
    assert!(matches!(
        world.client_result(asked),
        Some(ClientResult::Written(_))
    ));
    assert_eq!(world.violation(), None);
}
