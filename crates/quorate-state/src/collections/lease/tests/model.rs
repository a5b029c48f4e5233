//! Leases, TTLs and locks against a model made of standard collections.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const LOCKS: [&str; 2] = ["a", "ab"];

#[derive(Clone, Copy, Debug)]
enum Step {
    Grant(LeaseId, u64),
    KeepAlive(LeaseId),
    Revoke(LeaseId),
    Put(u8, Option<Expiry>),
    Remove(u8),
    Clear,
    Acquire(usize, LeaseId, bool, Option<u64>),
    Proclaim(usize, LeaseId),
    Release(usize, LeaseId),
    Tick(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let (lease, ttl, lock) = (|| (1_u64..4).prop_map(LeaseId), || 1_u64..30, || 0..2_usize);
    let expiry = prop_oneof![
        ttl().prop_map(|ttl| Expiry::Ttl(Duration::from_millis(ttl))),
        lease().prop_map(Expiry::Lease),
    ];
    prop_oneof![
        3 => (lease(), ttl()).prop_map(|(lease, ttl)| Step::Grant(lease, ttl)),
        2 => lease().prop_map(Step::KeepAlive),
        1 => lease().prop_map(Step::Revoke),
        6 => (0_u8..3, prop::option::weighted(0.8, expiry)).prop_map(|(k, e)| Step::Put(k, e)),
        1 => (0_u8..3).prop_map(Step::Remove),
        1 => Just(Step::Clear),
        5 => (lock(), lease(), any::<bool>(), prop::option::of(ttl()))
            .prop_map(|(lock, lease, wait, ttl)| Step::Acquire(lock, lease, wait, ttl)),
        1 => (lock(), lease()).prop_map(|(lock, lease)| Step::Proclaim(lock, lease)),
        2 => (lock(), lease()).prop_map(|(lock, lease)| Step::Release(lock, lease)),
        6 => (0_u64..12).prop_map(Step::Tick),
    ]
}

/// A TTL, and the time at which it began to run.
#[derive(Clone, Copy, Debug)]
struct Countdown(u64, Option<u64>);

impl Countdown {
    /// Starts the countdown if necessary, and returns true while time is left.
    fn runs(&mut self, now: u64) -> bool {
        now <= *self.1.get_or_insert(now) + self.0
    }
}

#[derive(Clone, Copy, Debug)]
enum Life {
    Unlimited,
    Ttl(Countdown),
    Lease(LeaseId),
}

#[derive(Default, Debug)]
struct Model {
    now: u64,
    leases: BTreeMap<LeaseId, Countdown>,
    keys: BTreeMap<u8, Life>,
    locks: [Vec<(LeaseId, FencingToken)>; 2],
}

impl Model {
    fn alive(&self, lease: LeaseId) -> Result<(), Refusal> {
        let known = self.leases.get(&lease);
        known.map(drop).ok_or(LeaseRefusal::Expired.into())
    }

    fn acquire(
        &mut self,
        (lock, lease): (usize, LeaseId),
        wait: bool,
        ttl: Option<u64>,
        token: FencingToken,
    ) -> Result<LockOutcome, Refusal> {
        ttl.map_or(self.alive(lease), |_| Ok(()))?;
        let queue = &mut self.locks[lock];
        if !wait && queue.first().is_some_and(|holder| holder.0 != lease) {
            return Ok(LockOutcome::Busy);
        }
        self.leases
            .extend(ttl.map(|ttl| (lease, Countdown(ttl, None))));
        let place = queue.iter().position(|place| place.0 == lease);
        let place = place.unwrap_or_else(|| {
            queue.push((lease, token));
            queue.len() - 1
        });
        Ok(match (queue[place].1, place as u64) {
            (token, 0) => LockOutcome::Acquired(token),
            (token, ahead) => LockOutcome::Queued { token, ahead },
        })
    }

    /// Does a step on both, and compares the outcomes.
    fn step(&mut self, state: &mut State, step: Step) {
        match step {
            Step::Grant(lease, ttl) => {
                state.grant(lease.0, Duration::from_millis(ttl));
                self.leases.insert(lease, Countdown(ttl, None));
            }
            Step::KeepAlive(lease) => {
                let renewed = state.lease(LeaseOp::KeepAlive { lease });
                assert_eq!(renewed.map(drop), self.alive(lease));
                self.leases.entry(lease).and_modify(|it| it.1 = None);
            }
            Step::Revoke(lease) => {
                let revoked = LeaseOutcome::Revoked(self.leases.remove(&lease).is_some());
                assert_eq!(state.lease(LeaseOp::Revoke { lease }), Ok(revoked));
            }
            Step::Put(key, expiry) => {
                let life = match expiry {
                    None => Ok(Life::Unlimited),
                    Some(Expiry::Ttl(ttl)) => {
                        Ok(Life::Ttl(Countdown(ttl.as_millis() as u64, None)))
                    }
                    Some(Expiry::Lease(lease)) => self.alive(lease).map(|()| Life::Lease(lease)),
                };
                assert_eq!(state.put(&[key], expiry), life.map(drop));
                self.keys.extend(life.map(|life| (key, life)));
            }
            Step::Remove(key) => {
                let op = MapOp::Remove { key: Raw(&[key]) };
                assert_eq!(state.op(Op::Map { name: "m", op }), Ok(None));
                self.keys.remove(&key);
            }
            Step::Clear => {
                let (kind, name) = (Kind::Map, "m");
                assert_eq!(state.op(Op::Clear { kind, name }), Ok(None));
                self.keys.clear();
            }
            Step::Acquire(lock, lease, wait, ttl) => {
                let op = acquire(b"", wait, ttl.map(Duration::from_millis));
                let outcome = state.lock(LOCKS[lock], lease, op);
                let token = FencingToken::from_u128(state.applied.index.0.into());
                assert_eq!(outcome, self.acquire((lock, lease), wait, ttl, token));
            }
            Step::Proclaim(lock, lease) => {
                let holder = self.locks[lock].first().filter(|holder| holder.0 == lease);
                let expected = holder.map_or(LockOutcome::Busy, |it| LockOutcome::Acquired(it.1));
                let op = LockOp::Proclaim { value: Raw(b"v") };
                assert_eq!(state.lock(LOCKS[lock], lease, op), Ok(expected));
            }
            Step::Release(lock, lease) => {
                let had = self.locks[lock].iter().any(|place| place.0 == lease);
                let outcome = state.lock(LOCKS[lock], lease, LockOp::Release);
                assert_eq!(outcome, Ok(LockOutcome::Released(had)));
                self.locks[lock].retain(|place| place.0 != lease);
            }
            Step::Tick(elapsed) => {
                self.now += elapsed;
                state.tick(self.now);
                self.leases.retain(|_, it| it.runs(self.now));
                self.keys.retain(|_, life| match life {
                    Life::Ttl(it) => it.runs(self.now),
                    _ => true,
                });
            }
        }
    }

    /// Removes what was attached to ended leases, and compares the states.
    fn compare(&mut self, state: &State) {
        let (view, leases) = (state.view(), &self.leases);
        self.keys
            .retain(|_, life| !matches!(life, Life::Lease(id) if !leases.contains_key(id)));
        assert!(list(view).map(|lease| lease.id).eq(leases.keys().copied()));
        for key in 0..3 {
            let life = self.keys.get(&key);
            assert_eq!(state.map().get(&[key]).is_some(), life.is_some());
            match (life, expiry_of(view, &item(&[key]))) {
                (None | Some(Life::Unlimited), None) => {}
                (Some(Life::Lease(id)), Some(ItemExpiry::Lease(found))) => assert_eq!(*id, found),
                (Some(Life::Ttl(it)), Some(ItemExpiry::Ttl { remaining, .. })) => {
                    let left = it.0 - it.1.map_or(0, |start| self.now - start);
                    assert!((left..=left + 1).contains(&(remaining.as_millis() as u64)));
                }
                different => panic!("{different:?}"),
            }
        }
        let mut held = Vec::new();
        for (name, places) in LOCKS.into_iter().zip(&mut self.locks) {
            places.retain(|place| leases.contains_key(&place.0));
            let queue = lock::queue(view, LockKind::Lock, name);
            assert_eq!(
                Vec::from_iter(queue.map(|it| (it.lease, it.token))),
                *places
            );
            for (at, (lease, token)) in places.iter().enumerate() {
                assert!(lock::contends(view, LockKind::Lock, name, *lease));
                assert_eq!(lock::is_held(view, LockKind::Lock, name, *token), at == 0);
                assert!(!lock::is_held(view, LockKind::Election, name, *token));
            }
            held.extend(places.first().map(|_| name));
        }
        assert_eq!(lock::names(view, LockKind::Lock), held);
    }
}

proptest! {
    #[test]
    fn leases_ttls_and_locks_match_the_model(steps in prop::collection::vec(step(), 0..80)) {
        let (mut state, mut model) = (State::new(), Model::default());
        for step in steps.into_iter().chain([Step::Tick(0), Step::Tick(100)]) {
            model.step(&mut state, step);
            model.compare(&state);
        }
        // Once everything has expired, only the clock is left of the bookkeeping.
        let records = (17..=21).flat_map(|tag| state.tree.prefix(&[space::INDEX, tag]));
        prop_assert_eq!(records.count(), 0);
    }
}
