//! [`Operations`], the writes in one branch of a transaction, and the types of their outcomes.

use std::{fmt, vec};

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_state::collections::{Command, Op, OpOutcome, Outcome};

use crate::api::write::{Decoder, Rejected, Undecoded, Write};

/// The operations of one branch of a [`crate::Transaction`]. Only this crate implements the trait.
///
/// | Operations | Outcome |
/// |---|---|
/// | A [`Write`] of a collection handle | The outcome of that write |
/// | A tuple of up to 12 `Operations`, or `()` | A tuple of their outcomes |
/// | A `Vec` or an array of `Operations` | A `Vec` of their outcomes |
/// | An `Option` of `Operations` | An `Option` of the outcome |
///
/// Operations are applied in order, and each sees the changes of the earlier ones. A
/// compare-and-exchange that finds another value does not stop the transaction.
pub trait Operations {
    /// The outcomes, in the shape of the operations.
    type Outcome: 'static;

    #[doc(hidden)]
    fn collect(self, commands: &mut Commands) -> Decode<Self::Outcome>;
}

/// The commands of the writes in one branch.
#[derive(Debug)]
pub struct Commands {
    pub(super) group: GroupId,
    /// The commands, or the reason why the first unusable write cannot be sent.
    encoded: Result<Vec<Bytes>, Rejected>,
}

/// Takes the outcomes of some operations from those of their branch.
pub struct Decode<O>(Box<DecodeOnce<O>>);

type DecodeOnce<O> = dyn FnOnce(&mut Outcomes<'_>) -> Result<O, Undecoded> + Send + Sync;

type Outcomes<'a> = vec::IntoIter<OpOutcome<'a>>;

impl Commands {
    pub(super) fn new(group: GroupId) -> Self {
        let encoded = Ok(Vec::new());
        Self { group, encoded }
    }

    pub(super) fn ops(&self) -> Result<Vec<Op<'_>>, Rejected> {
        let mut ops = Vec::new();
        for command in self.encoded.as_ref().map_err(Rejected::clone)? {
            match Command::decode(command).map_err(Rejected::Refused)? {
                Command::One(op) => ops.push(op),
                Command::All(all) => ops.extend(all),
                _ => return Err(Rejected::Invalid("it can only hold writes to collections")),
            }
        }
        Ok(ops)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.encoded.as_ref().is_ok_and(Vec::is_empty)
    }

    pub(super) fn append(&mut self, other: Self) {
        match (&mut self.encoded, other.encoded) {
            (Ok(commands), Ok(more)) => commands.extend(more),
            (Ok(_), rejected) => self.encoded = rejected,
            (Err(_), _) => {}
        }
    }

    /// Adds a write. Returns its decoder, and its number of operations if it is a batch.
    fn push<I, O>(&mut self, write: Write<I, O>) -> Option<(Decoder<O>, Option<usize>)> {
        let commands = self.encoded.as_mut().ok()?;
        match write.into_parts(self.group) {
            Ok((command, decoder)) => {
                let batch = match Command::decode(&command) {
                    Ok(Command::All(ops)) => Some(ops.len()),
                    _ => None,
                };
                commands.push(command);
                Some((decoder, batch))
            }
            Err(rejected) => {
                self.encoded = Err(rejected);
                None
            }
        }
    }
}

impl<O> Decode<O> {
    fn new(
        decode: impl FnOnce(&mut Outcomes<'_>) -> Result<O, Undecoded> + Send + Sync + 'static,
    ) -> Self {
        Self(Box::new(decode))
    }

    /// Decodes the outcomes of a whole branch.
    pub(super) fn all(self, outcomes: Vec<OpOutcome<'_>>) -> Result<O, Undecoded> {
        let mut outcomes = outcomes.into_iter();
        let decoded = self.0(&mut outcomes)?;
        let is_complete = outcomes.len() == 0;
        is_complete
            .then_some(decoded)
            .ok_or_else(Undecoded::unexpected)
    }
}

impl<O> fmt::Debug for Decode<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decode").finish_non_exhaustive()
    }
}

impl<I, O: 'static> Operations for Write<I, O> {
    type Outcome = O;

    fn collect(self, commands: &mut Commands) -> Decode<O> {
        let pushed = commands.push(self);
        Decode::new(|outcomes| {
            let (decoder, batch) = pushed.ok_or_else(Undecoded::unexpected)?;
            // The decoder expects the outcome that the write would have had alone.
            let alone = match batch {
                Some(len) => Outcome::All(outcomes.take(len).collect()),
                None => Outcome::One(outcomes.next().ok_or_else(Undecoded::unexpected)?),
            };
            decoder.decode(&alone.encode())
        })
    }
}

impl Operations for () {
    type Outcome = ();

    fn collect(self, _: &mut Commands) -> Decode<()> {
        Decode::new(|_| Ok(()))
    }
}

impl<T: Operations> Operations for Vec<T> {
    type Outcome = Vec<T::Outcome>;

    fn collect(self, commands: &mut Commands) -> Decode<Self::Outcome> {
        let all = Vec::from_iter(self.into_iter().map(|it| it.collect(commands)));
        Decode::new(|outcomes| all.into_iter().map(|decode| decode.0(outcomes)).collect())
    }
}

impl<T: Operations, const N: usize> Operations for [T; N] {
    type Outcome = Vec<T::Outcome>;

    fn collect(self, commands: &mut Commands) -> Decode<Self::Outcome> {
        Vec::from(self).collect(commands)
    }
}

impl<T: Operations> Operations for Option<T> {
    type Outcome = Option<T::Outcome>;

    fn collect(self, commands: &mut Commands) -> Decode<Self::Outcome> {
        let decode = self.map(|it| it.collect(commands));
        Decode::new(|outcomes| decode.map(|decode| decode.0(outcomes)).transpose())
    }
}

/// Implements [`Operations`] for the tuple of these types and for all shorter ones.
macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        tuples!(@tuple $first $($rest)*);
        tuples!($($rest)*);
    };
    (@tuple $($type:ident)+) => {
        impl<$($type: Operations),+> Operations for ($($type,)+) {
            type Outcome = ($($type::Outcome,)+);

            #[allow(non_snake_case)]
            fn collect(self, commands: &mut Commands) -> Decode<Self::Outcome> {
                let ($($type,)+) = self;
                $(let $type = $type.collect(commands);)+
                Decode::new(move |outcomes| Ok(($($type.0(outcomes)?,)+)))
            }
        }
    };
}

tuples!(A B C D E F G H I J K L);
