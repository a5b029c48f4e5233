//! The scenario file format, in which a failing run is saved, shared and replayed.
//!
//! A file is JSON with a format number. It has one fault or operation per line, so that people can
//! read, edit and diff it. The scenario's types derive their serialization, so a new kind of fault
//! needs no code here. Only durations are converted, to text such as `"1500ms"`, because
//! `{"secs": 1, "nanos": 500000000}` is hard to read.
//!
//! Parsing is strict, so that a misspelled name cannot become a fault that silently never happens.
//! The parser refuses unknown names, peers that do not exist and times out of order. It also
//! refuses a cluster that can never bootstrap, which would pass every check by doing nothing. Each
//! error gives the position and the remedy. A file is untrusted input, so every size is checked
//! against a limit before a world is built.

pub(crate) mod viability;

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{GroupProfile, limits::COMMAND};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::{
    PeerPlan, Scenario, Storage,
    extra_groups::takes_synced,
    fault::{Fault, FaultKind},
    network_plan::NetworkPlan,
    operation::{Action, Operation},
    operation_kind::OperationKind,
    packet_faults::PacketFaults,
    permanent::{self, PermanentFault},
    survivable::{self, Losses},
};
use crate::{
    limits,
    util::{duration_text, rng::MILLION},
};

/// The newest format, which is the one that is written.
///
/// A new field gets a default, so that older files keep their meaning. The format number increases
/// only when that is not possible.
pub(crate) const FORMAT: u64 = 1;

/// The fields of faults that hold peer numbers.
const PEER_FIELDS: [&str; 8] = [
    "peer", "one", "other", "to", "from", "side", "peers", "spared",
];

/// A scenario with a description, as stored in a JSON file.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ScenarioFile {
    /// One line that says what the scenario shows.
    pub story: String,
    /// The scenario.
    pub scenario: Scenario,
}

/// The reason why a scenario was refused. Nothing was run.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScenarioError {
    /// The file is larger than [`limits::FILE_BYTES`].
    #[error("the file is larger than {} MiB; remove operations", limits::FILE_BYTES >> 20)]
    TooLarge,
    /// The file is not JSON, or has a missing, unknown or mistyped field.
    #[error("{0}; `quorate simulate --bug unnamed-resent --shrink` writes a file to start from")]
    Malformed(String),
    /// The file has this newer format version.
    #[error("the file has format {0}, but this program reads up to {FORMAT}; use a newer quorate")]
    Newer(u64),
    /// A value is out of range, or names a peer that does not exist.
    #[error("{0}")]
    Unfit(String),
    /// The scenario is for a different state machine, which has this name.
    #[error(
        "the scenario is for the state machine \"{0}\"; run it with `Simulation::replay` in the \
         program that defines that machine"
    )]
    Subject(String),
    /// The cluster could never have a quorum, so a run would test nothing.
    #[error("no quorum can survive this: {0}")]
    NoQuorum(String),
}

impl ScenarioFile {
    /// Parses and validates a scenario file. A byte order mark is ignored.
    ///
    /// Memory use is proportional to the text.
    ///
    /// # Errors
    /// A [`ScenarioError`] that says where the file is wrong.
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        if text.len() > limits::FILE_BYTES {
            return Err(ScenarioError::TooLarge);
        }
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let malformed = |error: serde_json::Error| {
            // This error would quote the file's content, and a file named by mistake may be a key.
            ScenarioError::Malformed(if error.is_data() {
                "the file is not a JSON object".to_owned()
            } else {
                error.to_string()
            })
        };
        let mut whole: Map<String, Value> = serde_json::from_str(text).map_err(malformed)?;
        match whole.remove("format").as_ref().map(Value::as_u64) {
            Some(Some(1..=FORMAT)) => {}
            Some(Some(newer)) if newer > FORMAT => return Err(ScenarioError::Newer(newer)),
            _ => {
                let what = format!("\"format\" must be a number from 1 to {FORMAT}");
                return Err(ScenarioError::Malformed(what));
            }
        }
        let body: Body = read_at("the file", Value::Object(whole))?;
        if body.story.len() > limits::STORY_BYTES {
            let most = limits::STORY_BYTES;
            return Err(ScenarioError::Unfit(format!(
                "\"story\" is longer than {most} bytes; shorten it"
            )));
        }
        let mut value = body.scenario;
        durations_from_text(&mut value);
        let scenario = read_scenario(value)?;
        check_durations("scenario", &value_of(&scenario))?;
        check(&scenario)?;
        Ok(Self {
            story: body.story,
            scenario,
        })
    }

    /// Returns the file's text, which [`ScenarioFile::parse`] reads back unchanged.
    ///
    /// A fault or field with two spellings is written in the older one, so that every release can
    /// read the file.
    pub fn to_json(&self) -> String {
        let mut scenario = value_of(&self.scenario);
        durations_to_text(&mut scenario);
        let mut text = format!("{{\n  \"format\": {FORMAT},\n");
        text.push_str(&format!(
            "  \"story\": {},\n",
            Value::from(self.story.clone())
        ));
        text.push_str("  \"scenario\": {\n");
        let fields = scenario.as_object().into_iter().flatten();
        let fields: Vec<String> = fields
            .map(|(name, value)| format!("    \"{name}\": {}", lines(value)))
            .collect();
        text.push_str(&fields.join(",\n"));
        text.push_str("\n  }\n}\n");
        text
    }
}

/// The fields of a file other than `format`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    story: String,
    scenario: Value,
}

/// Renumbers a fault's peers with `change`. A peer for which `change` returns `None` is dropped
/// from a list of peers. Returns `None` if that empties the list, or if the peer is not in a list.
pub(crate) fn renumber(fault: &Fault, change: &dyn Fn(usize) -> Option<usize>) -> Option<Fault> {
    let mut value = value_of(fault);
    let kind = value.get_mut("kind")?.as_object_mut()?;
    for fields in kind.values_mut().filter_map(Value::as_object_mut) {
        for name in PEER_FIELDS {
            match fields.get_mut(name) {
                Some(Value::Array(list)) => {
                    let kept: Vec<Value> = list
                        .iter()
                        .filter_map(|peer| change(usize::try_from(peer.as_u64()?).ok()?))
                        .map(Value::from)
                        .collect();
                    if kept.is_empty() && !list.is_empty() {
                        return None;
                    }
                    *list = kept;
                }
                Some(number @ Value::Number(_)) => {
                    *number = Value::from(change(usize::try_from(number.as_u64()?).ok()?)?);
                }
                _ => {}
            }
        }
    }
    serde_json::from_value(value).ok()
}

fn value_of(data: &impl Serialize) -> Value {
    serde_json::to_value(data).expect("plain data with string keys has a form in JSON")
}

/// Deserializes a part of the file. An error names the part as `place`.
fn read_at<T: DeserializeOwned>(place: &str, value: Value) -> Result<T, ScenarioError> {
    serde_json::from_value(value).map_err(|error| malformed(place, &error))
}

/// Returns the error for a malformed part at `place`.
fn malformed(place: &str, error: &serde_json::Error) -> ScenarioError {
    // serde names the expected Rust type, but a file writes durations as text.
    let duration = "a duration such as \"50ms\"";
    let what = error.to_string().replace("struct Duration", duration);
    ScenarioError::Malformed(format!("{place}: {what}"))
}

fn read_scenario(value: Value) -> Result<Scenario, ScenarioError> {
    for (name, most) in [
        ("peers", limits::PEERS),
        ("faults", limits::FAULTS),
        ("operations", limits::OPERATIONS),
    ] {
        let len = value
            .get(name)
            .and_then(Value::as_array)
            .map_or(0, Vec::len);
        if len > most {
            let what = format!("too many {name}: {len}, and the limit is {most}");
            return Err(ScenarioError::Unfit(what));
        }
    }
    let whole = match Scenario::deserialize(&value) {
        Ok(scenario) => return Ok(scenario),
        Err(error) => malformed("the scenario", &error),
    };
    // Parse the parts separately, so that the error can name the wrong line.
    each_at::<PeerPlan>("peers", &value)?;
    each_at::<Fault>("faults", &value)?;
    each_at::<Operation>("operations", &value)?;
    field_at("profile", &value, &GroupProfile::lan())?;
    field_at("network", &value, &NetworkPlan::calm())?;
    Err(whole)
}

/// Finds the malformed field of a part, by putting each of its fields into a `good` value.
fn field_at<T>(part: &str, value: &Value, good: &T) -> Result<(), ScenarioError>
where
    T: Serialize + DeserializeOwned,
{
    for (name, field) in value
        .get(part)
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        let mut with = value_of(good);
        // The valid value has this field under its older name.
        let key = if name == "packet_faults" {
            "weather"
        } else {
            name
        };
        with[key] = field.clone();
        read_at::<T>(&format!("{part}.{name}"), with)?;
    }
    Ok(())
}

fn each_at<T: DeserializeOwned>(list: &str, value: &Value) -> Result<(), ScenarioError> {
    let items = value.get(list).and_then(Value::as_array);
    for (number, item) in items.into_iter().flatten().enumerate() {
        T::deserialize(item).map_err(|error| {
            let place = format!("{list}[{number}], {item}");
            malformed(&place, &error)
        })?;
    }
    Ok(())
}

/// Formats a list with one item per line, and any other value on one line.
fn lines(value: &Value) -> String {
    match value {
        Value::Array(items) if !items.is_empty() => {
            let items: Vec<String> = items.iter().map(|item| format!("      {item}")).collect();
            format!("[\n{}\n    ]", items.join(",\n"))
        }
        value => value.to_string(),
    }
}

/// Converts every duration to text.
fn durations_to_text(value: &mut Value) {
    let number = |value: Option<&Value>| value.and_then(Value::as_u64);
    match value {
        Value::Object(fields) if fields.len() == 2 && fields.contains_key("nanos") => {
            if let (Some(seconds), Some(nanos)) =
                (number(fields.get("secs")), number(fields.get("nanos")))
            {
                *value = Value::from(duration_text::write(seconds * 1_000_000_000 + nanos));
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(durations_to_text),
        Value::Array(items) => items.iter_mut().for_each(durations_to_text),
        _ => {}
    }
}

/// Converts every string that parses as a duration back to serde's form.
fn durations_from_text(value: &mut Value) {
    match value {
        Value::String(text) => {
            if let Some(nanos) = duration_text::read(text) {
                *value = value_of(&Duration::from_nanos(nanos));
            }
        }
        Value::Object(fields) => fields
            .iter_mut()
            // A user's command is never a duration, even if its text looks like one.
            .filter(|(name, _)| *name != "command")
            .for_each(|(_, value)| durations_from_text(value)),
        Value::Array(items) => items.iter_mut().for_each(durations_from_text),
        _ => {}
    }
}

/// Refuses durations that are too long, including those that were not written as text.
fn check_durations(name: &str, value: &Value) -> Result<(), ScenarioError> {
    match value {
        _ if value["secs"].as_u64() > Some(limits::LASTS.as_secs()) => Err(ScenarioError::Unfit(
            format!("\"{name}\" must be a duration of at most a year, such as \"50ms\""),
        )),
        Value::Object(fields) => fields
            .iter()
            .try_for_each(|(name, it)| check_durations(name, it)),
        Value::Array(items) => items.iter().try_for_each(|it| check_durations(name, it)),
        _ => Ok(()),
    }
}

/// Refuses a scenario that cannot run or would test nothing.
pub(crate) fn check(scenario: &Scenario) -> Result<(), ScenarioError> {
    let unfit = |what: String| Err(ScenarioError::Unfit(what));
    let peers = scenario.peers.len();
    if peers == 0 {
        return unfit("a cluster has at least one peer: add one to \"peers\"".to_owned());
    }
    let mut machines = BTreeSet::new();
    for (number, plan) in scenario.peers.iter().enumerate() {
        check_peer(number, plan)?;
        let machine = scenario.machine(number);
        if machine >= 1_000 || !machines.insert(machine) {
            return unfit(format!(
                "peers[{number}]: \"machine\" must be unique and below 1000"
            ));
        }
    }
    check_profile(scenario)?;
    check_packet_faults("the network", &scenario.network.weather)?;
    viability::check(scenario)?;
    if !scenario.faults.is_sorted_by_key(|fault| fault.at) {
        return unfit("faults must be in order of \"at\"".to_owned());
    }
    if !scenario.operations.is_sorted_by_key(|one| one.at) {
        return unfit("operations must be in order of \"at\"".to_owned());
    }
    check_extra_groups(scenario)?;
    let exists = |peer: usize| (peer < peers).then_some(peer);
    check_permanent_faults(&scenario.broken, &exists)?;
    let most = survivable::without(peers, scenario.profile.voters);
    if scenario.broken.len() > most {
        return Err(ScenarioError::NoQuorum(format!(
            "{} of {peers} peers have a permanent fault, and the limit is {most}; remove some \
             from \"permanent_faults\" (\"broken\")",
            scenario.broken.len()
        )));
    }
    let mut losses = Losses::new(most);
    for (number, fault) in scenario.faults.iter().enumerate() {
        check_losses(scenario, &mut losses, number, fault)?;
        if renumber(fault, &exists).as_ref() != Some(fault) {
            let name = fault.kind.display_name();
            return unfit(format!(
                "faults[{number}], {name}, names a peer that does not exist; the peers are 0 to {}",
                peers - 1
            ));
        }
        check_fault(number, fault, scenario)?;
    }
    if let Some((number, what)) = scenario.unfit_task() {
        return Err(ScenarioError::Unfit(format!(
            "operations[{number}]: {what}"
        )));
    }
    for (number, operation) in scenario.operations.iter().enumerate() {
        check_operation(number, operation, peers)?;
        check_subject(number, operation, scenario.subject.as_deref())?;
    }
    Ok(())
}

/// Refuses a fault that destroys the synced data of a quorum, or the state of all in-memory peers.
fn check_losses(
    scenario: &Scenario,
    losses: &mut Losses,
    number: usize,
    fault: &Fault,
) -> Result<(), ScenarioError> {
    let name = fault.kind.display_name();
    let (peers, most) = (scenario.peers.len(), losses.most());
    let problem = match scenario.storage {
        Storage::Disk if !losses.survive(fault) => format!(
            "is one loss too many: at most {most} of {peers} peers may lack synced data at one \
             time; remove the fault"
        ),
        Storage::Memory if survivable::forgets_all(fault) => {
            "erases the state of all in-memory peers; remove it, or set \"storage\" to \"disk\""
                .to_owned()
        }
        _ => return Ok(()),
    };
    Err(ScenarioError::NoQuorum(format!(
        "faults[{number}], {name}, {problem}"
    )))
}

/// Refuses extra groups that might not recover, or that have invalid operations.
fn check_extra_groups(scenario: &Scenario) -> Result<(), ScenarioError> {
    let unfit = |what: &str| {
        Err(ScenarioError::Unfit(format!(
            "\"extra_groups\" (\"beside\"): {what}"
        )))
    };
    if scenario.beside.is_empty() {
        return Ok(());
    }
    if scenario.beside.len() > limits::BESIDE {
        return unfit("the limit is 8 groups");
    }
    if scenario.storage != Storage::Disk || scenario.apart || scenario.subject.is_some() {
        return unfit("extra groups need disk storage, no split bootstrap and no subject");
    }
    if let Some(fault) = scenario.faults.iter().find(|one| takes_synced(&one.kind)) {
        let name = fault.kind.display_name();
        return unfit(&format!(
            "extra groups might not survive {name}; remove that fault"
        ));
    }
    for group in &scenario.beside {
        if !group.operations.is_sorted_by_key(|one| one.at) {
            return unfit("operations must be in order of \"at\"");
        }
        for (number, operation) in group.operations.iter().enumerate() {
            check_operation(number, operation, scenario.peers.len())?;
            check_subject(number, operation, None)?;
        }
    }
    Ok(())
}

/// Refuses permanent faults that name an unknown peer, or the same peer twice.
fn check_permanent_faults(
    broken: &[PermanentFault],
    exists: &dyn Fn(usize) -> Option<usize>,
) -> Result<(), ScenarioError> {
    let problem = if permanent::renumber(broken, exists).len() < broken.len() {
        "a permanent fault names a peer that does not exist".to_owned()
    } else if let Some(peer) = permanent::twice(broken) {
        format!("the permanent faults name peer {peer} twice; keep one entry")
    } else {
        return Ok(());
    };
    Err(ScenarioError::Unfit(problem))
}

fn check_peer(number: usize, plan: &PeerPlan) -> Result<(), ScenarioError> {
    let limit = |what: &str| Err(ScenarioError::Unfit(format!("peers[{number}]: {what}")));
    if plan.drift.unsigned_abs() > limits::DRIFT.unsigned_abs() {
        return limit("\"drift\" must be from -500000 to 500000 parts per million");
    }
    if plan.skew.unsigned_abs() > limits::SKEW.unsigned_abs() {
        return limit("\"skew\" must be within a century");
    }
    if !(4 << 10..=1 << 30).contains(&plan.segment_bytes) {
        return limit("\"segment_bytes\" must be from 4096 to 1073741824");
    }
    Ok(())
}

fn check_profile(scenario: &Scenario) -> Result<(), ScenarioError> {
    let profile = &scenario.profile;
    let unfit = |what: &str| Err(ScenarioError::Unfit(format!("the profile: {what}")));
    if let Some(flaw) = profile.flaw() {
        return unfit(flaw);
    }
    if !(1..=quorate_core::limits::VOTERS).contains(&profile.voters) {
        return unfit("\"voters\" must be from 1 to 15");
    }
    Ok(())
}

fn check_packet_faults(place: &str, weather: &PacketFaults) -> Result<(), ScenarioError> {
    let parts = [weather.loss, weather.duplication, weather.reordering];
    if parts.into_iter().any(|part| part > MILLION) {
        return Err(ScenarioError::Unfit(format!(
            "{place}: a probability must be at most 1000000 parts per million"
        )));
    }
    Ok(())
}

fn check_fault(number: usize, fault: &Fault, scenario: &Scenario) -> Result<(), ScenarioError> {
    use FaultKind::*;
    let what = match &fault.kind {
        _ if fault.at > scenario.safety => {
            "it starts after the fault phase has ended; raise \"safety\""
        }
        Storm { weather, .. } => return check_packet_faults(&format!("faults[{number}]"), weather),
        WallJump { by, .. } if by.unsigned_abs() > limits::SKEW.unsigned_abs() => {
            "\"by\" must be within a century"
        }
        Partition { side, .. } | Deaf { side, .. } if side.is_empty() => {
            "\"side\" must name a peer"
        }
        Apart { one, other, .. } | Reset { one, other } | Narrow { one, other, .. }
            if one == other && scenario.peers.len() > 1 =>
        {
            "\"one\" and \"other\" must be two different peers"
        }
        GarbledFrames { chance, .. } | WrongChunks { chance, .. } | NoDials { chance, .. }
            if *chance > MILLION =>
        {
            "a probability must be at most 1000000 parts per million"
        }
        BitRot { place, .. }
        | TruncatedFile { place, .. }
        | MissingFile { place, .. }
        | MisdirectedWrite { place, .. }
        | MisdirectedWrite { meant: place, .. }
            if *place > MILLION =>
        {
            "a position must be at most 1000000 parts per million"
        }
        _ => return Ok(()),
    };
    let name = fault.kind.display_name();
    Err(ScenarioError::Unfit(format!(
        "faults[{number}], {name}: {what}"
    )))
}

fn check_operation(number: usize, one: &Operation, peers: usize) -> Result<(), ScenarioError> {
    let unfit = |what: String| {
        let what = format!("operations[{number}]: {what}");
        Err(ScenarioError::Unfit(what))
    };
    if one.peer >= peers {
        let last = peers - 1;
        return unfit(format!(
            "there is no peer {}; the peers are 0 to {last}",
            one.peer
        ));
    }
    match &one.action {
        Action::Insert { size, .. } | Action::Exchange { size, .. }
            if !(8..=limits::VALUE_BYTES).contains(size) =>
        {
            let most = limits::VALUE_BYTES;
            unfit(format!("a value has from 8 to {most} bytes, not {size}"))
        }
        _ if one.client.is_some_and(|client| client >= 1_024) => {
            unfit("\"client\" must be from 0 to 1023".to_owned())
        }
        _ => Ok(()),
    }
}

/// Refuses commands in a scenario without a subject, and map writes in a scenario with one.
fn check_subject(
    number: usize,
    one: &Operation,
    subject: Option<&str>,
) -> Result<(), ScenarioError> {
    let what = match (&one.action, subject) {
        (action, _) if OperationKind::of(action, subject.is_some()) != OperationKind::Client => {
            return Ok(());
        }
        (Action::Command { .. }, None) => {
            "a command needs a \"subject\" that names its state machine".to_owned()
        }
        (Action::Command { hex, .. }, Some(_)) if hex.len() > COMMAND => {
            format!("a command has at most {COMMAND} bytes")
        }
        (Action::Insert { .. } | Action::Remove { .. } | Action::Exchange { .. }, Some(name)) => {
            format!("\"{name}\" is not a map and takes only commands")
        }
        _ => return Ok(()),
    };
    Err(ScenarioError::Unfit(format!(
        "operations[{number}]: {what}"
    )))
}

#[cfg(test)]
mod tests;
