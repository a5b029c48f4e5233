//! A `Deserializer` that explores a type by building samples of it.
//!
//! Building a sample takes choices: `None` or `Some`, no element or one, a variant, a field to
//! omit. The first sample takes the smallest choice everywhere. Each *site* at which a choice is
//! met for the first time adds one sample per alternative. A site is a place within the definition
//! of a struct or an enum, so the number of samples is linear in the source, also under recursion.
//!
//! The names of types only tell sites apart. They are not hashed, because they are not in the JSON.

use std::{
    any::type_name,
    collections::{HashMap, HashSet, VecDeque},
    fmt, mem,
};

use blake3::{Hash, Hasher};
use serde::{
    Serialize,
    de::{
        self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer as _,
        MapAccess, SeqAccess, VariantAccess, Visitor,
    },
};
use serde_json::Value;

use crate::base::limits::{PROBE_DEPTH, PROBE_STEPS};

/// The samples for a string, in the order in which a type that validates it is offered them.
const TEXTS: [&str; 9] = [
    "a",
    "1",
    "2001-02-03T04:05:06Z",
    "2001-02-03T04:05:06",
    "2001-02-03",
    "01234567-89ab-4def-8123-456789abcdef",
    "https://example.com/",
    "192.0.2.1",
    "192.0.2.1:1",
];

/// The result of exploring a type.
pub(super) struct Findings {
    /// Covers the fields, variants and primitives that the type has asked for.
    pub(super) names: Hash,
    /// Covers the JSON of the samples.
    pub(super) samples: Hash,
    /// Whether every part of the type was reached.
    pub(super) is_complete: bool,
}

pub(super) fn run<T: Serialize + DeserializeOwned>() -> Findings {
    let mut probe = Probe::default();
    probe.plans.push_back(Vec::new());
    let (mut samples, mut is_complete) = (Hasher::new(), true);
    while let Some(plan) = probe.plans.pop_front() {
        probe.sample = Sample {
            plan,
            ..Sample::default()
        };
        match T::deserialize(&mut probe) {
            Ok(sample) => {
                let json = serde_json::to_value(&sample).unwrap_or_default();
                samples.update(canonical(&json).as_bytes());
            }
            Err(Stop::Missing) if probe.sample.omits_field => {}
            Err(stop) if probe.learn_from(stop) => {
                probe.plans.push_front(mem::take(&mut probe.sample.plan));
            }
            Err(_) => is_complete = false,
        }
        samples.update(b"\n");
    }
    Findings {
        names: probe.names.finalize(),
        samples: samples.finalize(),
        is_complete,
    }
}

/// Returns text that does not depend on the order within a hash map or a hash set.
fn canonical(json: &Value) -> String {
    let mut parts = match json {
        Value::Array(items) => Vec::from_iter(items.iter().map(canonical)),
        Value::Object(fields) => {
            let show = |(name, value)| format!("{name}:{}", canonical(value));
            Vec::from_iter(fields.iter().map(show))
        }
        scalar => return scalar.to_string(),
    };
    parts.sort_unstable();
    format!("[{}]", parts.join(","))
}

/// The reason why a sample was not built.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Stop {
    #[error("a field has no default")]
    Missing,
    #[error("a field is an alias of an earlier one")]
    Alias,
    #[error("the type refuses a value")]
    Refused,
    #[error("the type does not say what it expects, or is too large")]
    Opaque,
}

impl de::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Refused
    }

    fn missing_field(_: &'static str) -> Self {
        Self::Missing
    }

    fn duplicate_field(_: &'static str) -> Self {
        Self::Alias
    }
}

/// A struct or an enum, and the way from there to a value.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Site {
    owner: &'static str,
    path: Vec<(&'static str, usize)>,
}

#[derive(Default)]
struct Probe {
    names: Hasher,
    /// The first choices of each sample that is still to be built.
    plans: VecDeque<Vec<usize>>,
    explored: HashSet<Site>,
    /// The fields that are other names of an earlier field.
    aliases: HashSet<Site>,
    /// The number of [`TEXTS`] that each string has refused.
    refused_texts: HashMap<Site, usize>,
    steps: usize,
    sample: Sample,
}

/// The state of the sample that is being built.
#[derive(Default)]
struct Sample {
    plan: Vec<usize>,
    choices: Vec<usize>,
    site: Site,
    depth: usize,
    /// The structs and enums around the current value.
    owners: Vec<&'static str>,
    omits_field: bool,
    last_field: Option<Site>,
    /// The site of the latest value, if that was a string.
    last_text: Option<Site>,
}

impl Probe {
    /// Returns true if the sample is worth another attempt.
    fn learn_from(&mut self, stop: Stop) -> bool {
        let Sample {
            last_field,
            last_text,
            ..
        } = &self.sample;
        match (stop, last_field, last_text) {
            (Stop::Alias, Some(field), _) => self.aliases.insert(field.clone()),
            (Stop::Refused, _, Some(text)) => {
                let refused = self.refused_texts.entry(text.clone()).or_default();
                *refused += 1;
                *refused < TEXTS.len()
            }
            _ => false,
        }
    }

    /// Records that the type has asked for a value of this `kind`.
    fn note(&mut self, kind: &str, names: &[&str]) -> Result<(), Stop> {
        self.sample.last_text = None;
        self.steps += 1;
        if self.steps > PROBE_STEPS || self.sample.depth > PROBE_DEPTH {
            return Err(Stop::Opaque);
        }
        for name in [kind].iter().chain(names) {
            self.names.update(name.as_bytes()).update(b"\0");
        }
        self.names.update(b"\n");
        Ok(())
    }

    /// Returns one of `count` choices: the planned one, or else `usual`.
    fn choose(&mut self, count: usize, usual: usize) -> usize {
        let sample = &mut self.sample;
        let choice = *sample.plan.get(sample.choices.len()).unwrap_or(&usual);
        if self.explored.insert(sample.site.clone()) {
            let others = (0..count).filter(|other| *other != choice);
            let plans = others.map(|other| [&sample.choices[..], &[other]].concat());
            self.plans.extend(plans);
        }
        sample.choices.push(choice);
        choice
    }

    fn at<T>(&mut self, site: Site, build: impl FnOnce(&mut Self) -> T) -> T {
        self.sample.depth += 1;
        let outer = mem::replace(&mut self.sample.site, site);
        let built = build(self);
        self.sample.site = outer;
        self.sample.depth -= 1;
        built
    }

    /// Builds a part of the current value.
    fn below<T>(
        &mut self,
        name: &'static str,
        index: usize,
        build: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.at(self.site_below(name, index), build)
    }

    fn site_below(&self, name: &'static str, index: usize) -> Site {
        let mut site = self.sample.site.clone();
        site.path.push((name, index));
        site
    }

    /// Builds the struct or the enum that has the visitor `V`.
    fn inside<V, T>(&mut self, build: impl FnOnce(&mut Self) -> T) -> T {
        let site = Site {
            owner: type_name::<V>(),
            path: Vec::new(),
        };
        self.sample.owners.push(site.owner);
        let built = self.at(site, build);
        self.sample.owners.pop();
        built
    }

    fn elements(&mut self, count: usize) -> Elements<'_> {
        Elements {
            probe: self,
            left: count,
        }
    }

    fn fields<'de, V: Visitor<'de>>(
        &mut self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.note("struct", names)?;
        let omitted = names.get(self.choose(names.len() + 1, names.len()));
        self.sample.omits_field |= omitted.is_some();
        visitor.visit_map(Fields {
            probe: self,
            names: names.iter(),
            omitted,
            current: "",
        })
    }
}

macro_rules! primitives {
    ($($method:ident => $visit:ident($($sample:expr)?),)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.note(stringify!($visit), &[])?;
            visitor.$visit($($sample)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Probe {
    type Error = Stop;

    primitives! {
        deserialize_i8 => visit_i8(1),
        deserialize_i16 => visit_i16(1),
        deserialize_i32 => visit_i32(1),
        deserialize_i64 => visit_i64(1),
        deserialize_i128 => visit_i128(1),
        deserialize_u8 => visit_u8(1),
        deserialize_u16 => visit_u16(1),
        deserialize_u32 => visit_u32(1),
        deserialize_u64 => visit_u64(1),
        deserialize_u128 => visit_u128(1),
        deserialize_f32 => visit_f32(1.0),
        deserialize_f64 => visit_f64(1.0),
        deserialize_char => visit_char('a'),
        deserialize_bytes => visit_bytes(b"a"),
        deserialize_byte_buf => visit_bytes(b"a"),
        deserialize_unit => visit_unit(),
        deserialize_ignored_any => visit_unit(),
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.note("any", &[])?;
        // Any JSON has no shape that could change. An untagged enum has one, and hides it.
        if type_name::<V>().starts_with("serde_json::value::") {
            return visitor.visit_unit();
        }
        Err(Stop::Opaque)
    }

    /// Only a struct with `flatten` gets here, and it does not list its fields.
    fn deserialize_identifier<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Stop> {
        Err(Stop::Opaque)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.note("bool", &[])?;
        visitor.visit_bool(self.choose(2, 0) == 1)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.note("string", &[])?;
        let site = self.sample.site.clone();
        let refused = self.refused_texts.get(&site).copied().unwrap_or(0);
        self.sample.last_text = Some(site);
        visitor.visit_borrowed_str(TEXTS.get(refused).ok_or(Stop::Opaque)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.note("option", &[])?;
        match self.choose(2, 0) {
            0 => visitor.visit_none(),
            _ => self.below("some", 0, |probe| visitor.visit_some(probe)),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.note("newtype", &[])?;
        self.inside::<V, _>(|probe| visitor.visit_newtype_struct(probe))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.note("sequence", &[])?;
        let count = self.choose(2, 0);
        visitor.visit_seq(self.elements(count))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Stop> {
        self.note("tuple", &[&len.to_string()])?;
        visitor.visit_seq(self.elements(len))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.inside::<V, _>(|probe| probe.deserialize_tuple(len, visitor))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.note("map", &[])?;
        let count = self.choose(2, 0);
        visitor.visit_map(self.elements(count))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.inside::<V, _>(|probe| probe.fields(names, visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.note("enum", names)?;
        // The first variant may contain the enum, so each level of recursion takes a later one.
        let owners = self.sample.owners.iter();
        let nesting = owners.filter(|owner| **owner == type_name::<V>()).count();
        self.inside::<V, _>(|probe| {
            let index = probe.choose(names.len(), nesting.min(names.len().saturating_sub(1)));
            let name = *names.get(index).ok_or(Stop::Opaque)?;
            probe.below(name, 0, |probe| visitor.visit_enum(Variant { probe, name }))
        })
    }
}

/// The elements of a sequence or a tuple, or the entries of a map.
struct Elements<'a> {
    probe: &'a mut Probe,
    left: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Stop;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let build = |probe: &mut Probe| seed.deserialize(probe).map(Some);
        self.probe.below("element", left, build)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        self.probe
            .below("value", 0, |probe| seed.deserialize(probe))
    }
}

struct Fields<'a> {
    probe: &'a mut Probe,
    names: std::slice::Iter<'static, &'static str>,
    omitted: Option<&'static &'static str>,
    current: &'static str,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        for name in self.names.by_ref() {
            let site = self.probe.site_below(name, 0);
            if Some(name) != self.omitted && !self.probe.aliases.contains(&site) {
                self.probe.sample.last_field = Some(site);
                self.current = name;
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        self.probe
            .below(self.current, 0, |probe| seed.deserialize(probe))
    }
}

struct Variant<'a> {
    probe: &'a mut Probe,
    name: &'static str,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Stop> {
        Ok((seed.deserialize(self.name.into_deserializer())?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Result<(), Stop> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Stop> {
        seed.deserialize(self.probe)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Stop> {
        self.probe.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.probe.fields(names, visitor)
    }
}
