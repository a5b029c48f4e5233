//! What seeds draw.

use super::*;

#[test]
fn one_seed_gives_one_scenario() {
    let scenario = Scenario::draw(7, 5, 20);
    assert_eq!(scenario, Scenario::draw(7, 5, 20));
    assert_ne!(scenario.faults, Scenario::draw(8, 5, 20).faults);
}

#[test]
fn scenarios_differ_in_what_they_do() {
    let scenarios: Vec<Scenario> = (0..100).map(|seed| Scenario::draw(seed, 5, 30)).collect();
    let count = |wanted: &dyn Fn(&Scenario) -> bool| {
        scenarios.iter().filter(|scenario| wanted(scenario)).count()
    };
    let quiet = count(&|scenario| scenario.faults.is_empty());
    assert!((1..40).contains(&quiet), "{quiet} of 100 without faults");
    for name in FaultKind::NAMES {
        let with = count(&|scenario| {
            scenario
                .faults
                .iter()
                .any(|fault| fault.kind.name() == name)
        });
        assert!((15..90).contains(&with), "{with} of 100 with {name}");
    }
    for name in FEATURES {
        let on = (0..100).filter(|seed| {
            let mode = SwarmMode::Swarm;
            Features::draw(mode, *seed).has(name)
        });
        let on = on.count();
        assert!((30..70).contains(&on), "{on} of 100 with {name}");
    }
    let memory = count(&|scenario| scenario.storage == Storage::Memory);
    assert!((30..70).contains(&memory), "{memory} of 100 in memory");
    assert!(count(&|scenario| scenario.peers[0].form == Bootstrap::Alone) > 10);
    assert!(count(&|scenario| scenario.peers[0].form == Bootstrap::Expect(3)) > 10);
    let auto = Bootstrap::Auto { locked: true };
    assert!(count(&|scenario| scenario.peers[0].form == auto) > 10);
}

#[test]
fn every_peer_and_fault_starts_within_the_run() {
    for seed in 0..50 {
        for nodes in 1..8 {
            let scenario = Scenario::draw(seed, nodes, 10);
            assert_eq!(scenario.peers.len(), nodes);
            let within = |at: Duration| at < scenario.safety + Duration::from_secs(1);
            assert!(scenario.peers.iter().all(|peer| within(peer.start)));
            assert!(scenario.faults.iter().all(|fault| within(fault.at)));
            assert!(scenario.faults.is_sorted_by_key(|fault| fault.at));
        }
    }
}

#[test]
fn kinds_that_are_named_are_there_and_do_what_they_would_do_among_all() {
    let only = |name: &'static str| GenOptions {
        faults: Kinds::Only([name].into()),
        ..GenOptions::new(5, 120)
    };
    for seed in 0..20 {
        let all = Scenario::draw(seed, 5, 120).faults;
        for name in ["crash", "storm", "leave"] {
            let some = Scenario::draw_for(seed, &only(name)).faults;
            assert!(!some.is_empty(), "seed {seed} has no {name}");
            assert!(some.iter().all(|fault| fault.kind.name() == name));
            let among: Vec<&Fault> = all.iter().filter(|one| one.kind.name() == name).collect();
            assert!(among.is_empty() || among == some.iter().collect::<Vec<_>>());
        }
    }
    let none = GenOptions {
        faults: Kinds::Only(BTreeSet::new()),
        ..GenOptions::new(5, 120)
    };
    let mut calm = (0..20).map(|seed| Scenario::draw_for(seed, &none));
    assert!(calm.all(|it| it.faults.is_empty() && it.network.weather == PacketFaults::FAIR));
}

#[test]
fn a_switch_re_rolls_nothing_else() {
    let all = Features::all();
    let mut fewer = all.clone();
    fewer.0.remove("exchanges");
    fewer.0.remove("named-clients");
    let operations = |on: &Features| {
        let plan = OperationPlan::draw(on, &mut Rng::new(5, "load", 0));
        plan.operations(5, Duration::from_secs(5), 5)
    };
    let (one, other) = (operations(&all), operations(&fewer));
    assert_eq!(one.len(), other.len());
    for (one, other) in one.iter().zip(&other) {
        assert_eq!(
            (one.at, one.peer, one.patience),
            (other.at, other.peer, other.patience)
        );
        assert_eq!(other.client, None);
    }
    assert_ne!(one, other);
}

#[test]
fn both_names_of_a_fault_draw_the_same_scenario() {
    let pairs = FaultKind::NAMES.into_iter().zip(FaultKind::DISPLAY_NAMES);
    for (name, shown) in pairs.filter(|(name, shown)| name != shown) {
        let draw = |name| {
            let options = GenOptions {
                faults: Kinds::only([name]),
                ..GenOptions::new(5, 30)
            };
            let draw = |seed| Scenario::draw_for(seed, &options);
            (0..8).map(draw).collect::<Vec<_>>()
        };
        let scenarios = draw(shown);
        assert!(scenarios == draw(name), "{shown}");
        let mut faults = scenarios.iter().flat_map(|scenario| &scenario.faults);
        assert!(faults.any(|fault| fault.kind.name() == name), "{shown}");
    }
}
