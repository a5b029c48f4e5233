//! The states of the model of the voters, and the steps between them.

use std::ops::Range;

use quorate_core::{
    Incarnation, Member, PeerId, Planted,
    unstable::policy::{
        Absence, Approved, Assessment, AtStop, Candidate, Contact, Placement, Reason,
    },
};

use crate::{
    check::voter_rules::{Change, Departure, Truth, judge},
    util::violation::Found,
};

const ZONES: [&str; 3] = ["a", "b", "c"];

/// The number of peers for `--expect`.
const EXPECTED: usize = 3;

/// The leader's target, and the number of voters that some member has asked for.
const VOTER_OPTIONS: [(usize, usize); 4] = [(5, 0), (5, 3), (3, 3), (5, 5)];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Kind {
    pub(super) zone: Option<u8>,
    pub(super) is_durable: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Run {
    Current,
    /// The voter has returned, and has not caught up.
    Behind,
    /// The voter waits for the answer to its stop. A peer in memory leaves instead.
    Stopping,
    /// The voter has crashed, sleeps, or has stopped without the option.
    Away,
    /// The voter has kept its vote at its stop.
    Stopped,
    /// The voter's log is gone. Its machine is among the others again.
    Lost,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Voter {
    kind: Kind,
    run: Run,
    absence: Absence,
    /// False if the leader has started since it last heard the voter.
    is_known: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    voters: Vec<Voter>,
    /// The machines without a vote.
    others: Vec<Kind>,
}

impl Voter {
    fn new(kind: Kind, run: Run) -> Self {
        Self {
            kind,
            run,
            absence: Absence::None,
            is_known: true,
        }
    }

    fn runs(&self) -> bool {
        self.run <= Run::Stopping
    }

    fn gives_up_vote(&self) -> bool {
        self.kind.is_durable && matches!(self.run, Run::Stopping | Run::Stopped)
    }

    /// Returns the leader's view of the voter, which is the member with this `number`.
    fn candidate(&self, number: usize, planted: Planted) -> Candidate<'static> {
        let mut assessment = Assessment::healthy(planted);
        assessment.is_current = self.run != Run::Behind;
        assessment.is_stopping = self.gives_up_vote();
        if !self.runs() {
            assessment.contact = Contact::Silent;
        }
        let mut candidate = Candidate::new(member(number), assessment);
        candidate.absence = self.absence;
        candidate.is_known = self.is_known;
        if self.is_known {
            candidate.is_durable = self.kind.is_durable;
            candidate.zone = self.kind.zone.map(|zone| ZONES[usize::from(zone)]);
        }
        candidate
    }

    fn truth(&self) -> Truth {
        let departure = match self.run {
            _ if self.gives_up_vote() => Departure::Stopped,
            Run::Stopping => Departure::Left,
            _ if self.absence == Absence::Long => Departure::LongAway,
            Run::Current => Departure::None,
            _ => Departure::Failed,
        };
        Truth {
            is_durable: self.kind.is_durable,
            zone: self.kind.zone,
            departure,
            is_unable: !matches!(self.run, Run::Current | Run::Stopping),
        }
    }

    /// Returns what can become of the voter without a decision of the leader.
    fn after_events(self) -> Vec<Self> {
        let with = |run| Self::new(self.kind, run);
        let longer = match self.absence {
            Absence::None => Absence::Short,
            _ => Absence::Long,
        };
        let later = Self {
            absence: longer,
            ..self
        };
        let forgotten = Self {
            is_known: false,
            ..self
        };
        match self.run {
            Run::Current => vec![with(Run::Stopping), with(Run::Away), with(Run::Lost)],
            Run::Behind => vec![with(Run::Current)],
            Run::Stopping => vec![with(Run::Away)],
            Run::Away | Run::Stopped => vec![with(Run::Behind), later, forgotten],
            Run::Lost => vec![later, forgotten],
        }
    }
}

impl Group {
    /// Returns the groups in which one machine, or the expected number, has the first votes.
    pub(super) fn bootstrapped(machines: &[Kind]) -> Vec<Self> {
        let subsets = subsets(0..machines.len());
        let initial = subsets.filter(|subset| [1, EXPECTED].contains(&subset.len()));
        let all = Self {
            voters: Vec::new(),
            others: machines.to_vec(),
        };
        initial.map(|first| all.changed(&[], &first)).collect()
    }

    pub(super) fn has_quorum(&self) -> bool {
        2 * self.voters.iter().filter(|voter| voter.runs()).count() > self.voters.len()
    }

    pub(super) fn troubled(&self) -> usize {
        let voters = self.voters.iter();
        voters.filter(|voter| voter.run != Run::Current).count()
    }

    /// Returns a number that identifies the state among those of the same machines.
    pub(super) fn key(&self) -> u128 {
        // An odd factor maps different numbers to different ones, and the table uses the low bits.
        const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        let packed = self.voters.iter().fold(1, |packed, voter| {
            let fields = [
                voter.kind.zone.map_or(0, |zone| zone + 1),
                u8::from(voter.kind.is_durable) | u8::from(voter.is_known) << 1,
                voter.run as u8,
                voter.absence as u8,
            ];
            (fields.into_iter()).fold(packed, |packed: u128, field| {
                packed << 3 | u128::from(field)
            })
        });
        packed.wrapping_mul(SPREAD).rotate_left(64)
    }

    /// Returns the states after one event at one voter.
    pub(super) fn after_events(&self) -> Vec<Self> {
        let mut groups = Vec::new();
        for (at, before) in self.voters.iter().enumerate() {
            groups.extend(
                (before.after_events().into_iter()).map(|after| self.with_voter(at, after)),
            );
        }
        groups
    }

    /// Returns the states after each decision that a leader can make, and checks the decisions.
    pub(super) fn after_decisions(
        &self,
        planted: Planted,
        changes: &mut u64,
    ) -> Result<Vec<Self>, Found> {
        let count = self.voters.len();
        let candidate = |number| self.voter(number).candidate(number, planted);
        let is_gone = |number: &usize| self.voters[*number].absence != Absence::None;
        let mut placement = Placement::default();
        placement.planted = planted;
        placement.voters = (0..count).map(candidate).collect();
        placement.gone = (0..count).filter(is_gone).map(member).collect();
        let mut groups = Vec::new();
        for ready in subsets(count..count + self.others.len()) {
            let repeats = |number: &usize| {
                *number > count
                    && self.voter(*number) == self.voter(number - 1)
                    && !ready.contains(&(number - 1))
            };
            if ready.iter().any(repeats) {
                continue;
            }
            placement.ready = ready.iter().copied().map(candidate).collect();
            let has_zones = (placement.voters.iter().chain(&placement.ready))
                .any(|candidate| candidate.zone.is_some());
            placement.may_swap = has_zones && self.troubled() == 0;
            for expected in [0, EXPECTED] {
                for (target, asked) in VOTER_OPTIONS {
                    placement.expected = expected;
                    placement.target = target;
                    placement.asked = asked;
                    for approved in self.decide(&placement, &mut groups)? {
                        *changes += 1;
                        groups.push(self.apply(&approved, &placement)?);
                    }
                }
            }
        }
        Ok(groups)
    }

    /// Returns the changes that the leader may propose. Adds the states in which a stopping voter
    /// has kept its vote to `groups`.
    fn decide(
        &self,
        placement: &Placement<'_>,
        groups: &mut Vec<Self>,
    ) -> Result<Vec<Approved>, Found> {
        let automatic = placement.next_change();
        let mut approved = Vec::from_iter(automatic.and_then(|it| placement.approve(it).ok()));
        for (at, voter) in self.voters.iter().enumerate() {
            if voter.run != Run::Stopping {
                continue;
            }
            let reason = match voter.truth().departure {
                Departure::Stopped => Reason::Stop,
                _ => Reason::Order,
            };
            // The links of a replacement may come too late, so both ways are tried.
            let replacement = placement.replace(member(at), reason);
            approved.extend(replacement.and_then(|change| placement.approve(change).ok()));
            if reason == Reason::Order {
                approved.extend(placement.remove(&[member(at)], reason).ok());
                continue;
            }
            match placement.at_stop(member(at)) {
                AtStop::Leaves(change) => approved.push(change),
                AtStop::Waits if self.voters.iter().any(|voter| voter.run == Run::Behind) => {}
                AtStop::Waits => return Err(self.broken("stop-is-answered")),
                AtStop::Stays => {
                    let next = self.with_voter(at, Voter::new(voter.kind, Run::Stopped));
                    if next.is_stranded() {
                        return Err(self.broken("last-peer-goes-on"));
                    }
                    groups.push(next);
                }
            }
        }
        Ok(approved)
    }

    /// Returns true if orderly stops of durable voters have left a running one without a quorum.
    fn is_stranded(&self) -> bool {
        let is_orderly = |voter: &Voter| {
            voter.kind.is_durable
                && voter.is_known
                && matches!(voter.run, Run::Current | Run::Stopped)
        };
        self.voters.iter().all(is_orderly)
            && self.voters.iter().any(Voter::runs)
            && !self.has_quorum()
    }

    fn broken(&self, invariant: &'static str) -> Found {
        let runs = Vec::from_iter(self.voters.iter().map(|voter| voter.run));
        Found::new(invariant, format!("the voters are {runs:?}"))
    }

    /// Checks a change, and returns the state after it.
    fn apply(&self, approved: &Approved, placement: &Placement<'_>) -> Result<Self, Found> {
        let numbers = |members: &[Member]| {
            Vec::from_iter(members.iter().map(|member| usize::from(member.peer.0[0])))
        };
        let old = numbers(&approved.change().old);
        let new = numbers(&approved.change().new);
        let truth = |number: &usize| self.voter(*number).truth();
        let staying = (0..self.voters.len()).filter(|number| !old.contains(number));
        judge(&Change {
            staying: staying.map(|number| truth(&number)).collect(),
            leaving: old.iter().map(truth).collect(),
            entering: new.iter().map(truth).collect(),
            asked: placement.asked,
            expected: placement.expected,
        })?;
        Ok(self.changed(&old, &new))
    }

    /// Returns the member with this number. The machines without a vote follow the voters.
    fn voter(&self, number: usize) -> Voter {
        match self.voters.get(number) {
            Some(voter) => *voter,
            None => Voter::new(self.others[number - self.voters.len()], Run::Current),
        }
    }

    fn with_voter(&self, at: usize, voter: Voter) -> Self {
        let mut next = self.clone();
        if voter.run == Run::Lost && self.voters[at].run != Run::Lost {
            next.others.push(voter.kind);
            next.others.sort_unstable();
        }
        next.voters[at] = voter;
        next.voters.sort_unstable();
        next
    }

    fn changed(&self, old: &[usize], new: &[usize]) -> Self {
        let (mut voters, mut others) = (Vec::new(), Vec::new());
        for number in 0..self.voters.len() + self.others.len() {
            let voter = self.voter(number);
            if (number < self.voters.len() && !old.contains(&number)) || new.contains(&number) {
                voters.push(voter);
            } else if voter.run != Run::Lost {
                others.push(voter.kind);
            }
        }
        voters.sort_unstable();
        others.sort_unstable();
        Self { voters, others }
    }
}

fn member(number: usize) -> Member {
    Member {
        peer: PeerId([number as u8; 32]),
        incarnation: Incarnation(1),
    }
}

fn subsets(numbers: Range<usize>) -> impl Iterator<Item = Vec<usize>> {
    (0..1_u32 << numbers.len()).map(move |bits| {
        let is_chosen = |number: &usize| bits >> (number - numbers.start) & 1 == 1;
        numbers.clone().filter(is_chosen).collect()
    })
}
