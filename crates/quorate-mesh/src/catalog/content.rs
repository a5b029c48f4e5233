//! [`Content`]: what a record states about its peer, and the rules for names and tags.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::GroupId;
use quorate_net::Address;
use serde::{Deserialize, Serialize};

use crate::limits::{
    NAME_BYTES, RECORD_ADDRESS_BYTES, RECORD_ADDRESSES, RECORD_GROUP_NAME_BYTES, RECORD_GROUPS,
    RECORD_OFFER_BYTES, RECORD_OFFERS, TAG_VALUE_BYTES, TAGS,
};

/// The body of a record. A later release may append fields, because trailing bytes are ignored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) name: Option<String>,
    /// Addresses as text, so that an address of an unknown kind hides no other.
    pub(crate) addresses: Vec<String>,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) groups: BTreeMap<GroupId, String>,
    pub(crate) streams: BTreeSet<String>,
    pub(crate) subscriptions: BTreeSet<String>,
    pub(crate) functions: BTreeSet<String>,
}

/// The list of a record that a name is in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum OfferKind {
    Stream,
    Subscription,
    Function,
}

/// A name or a tag cannot be part of a peer's record.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The name of a peer, a stream or a function is invalid.
    #[error("invalid name: use 1 to {NAME_BYTES} bytes without control characters")]
    Name,
    /// A tag's key is invalid.
    #[error(
        "invalid tag key: use 1 to {NAME_BYTES} bytes without spaces, control characters or \"=\""
    )]
    TagKey,
    /// A tag's value is invalid.
    #[error(
        "invalid value for tag {key:?}: use at most {TAG_VALUE_BYTES} bytes without control \
         characters"
    )]
    TagValue {
        /// The tag's key.
        key: String,
    },
    /// The peer has too many tags.
    #[error("too many tags (limit: {TAGS} per peer): remove some")]
    TooManyTags,
    /// The peer has too many streams, subscriptions and functions.
    #[error(
        "too many streams, subscriptions and functions (limit: {RECORD_OFFERS} per peer): use \
         subjects within one stream, or another peer"
    )]
    TooManyOffers,
    /// The names and tags are too large together.
    #[error(
        "this peer's tags and names take {size} bytes (limit: {RECORD_OFFER_BYTES}): use fewer \
         or shorter ones"
    )]
    TooLarge {
        /// Their encoded size in bytes.
        size: usize,
    },
}

/// Checks the name of a peer, a stream or a function.
///
/// # Errors
/// [`RecordError::Name`].
pub fn check_name(name: &str) -> Result<(), RecordError> {
    if name.is_empty() || name.len() > NAME_BYTES || name.contains(char::is_control) {
        return Err(RecordError::Name);
    }
    Ok(())
}

/// Checks a tag's key and value. The value may be empty.
///
/// # Errors
/// [`RecordError::TagKey`] or [`RecordError::TagValue`].
pub fn check_tag(key: &str, value: &str) -> Result<(), RecordError> {
    if check_name(key).is_err() || key.contains(|c: char| c == '=' || c.is_whitespace()) {
        return Err(RecordError::TagKey);
    }
    if value.len() > TAG_VALUE_BYTES || value.contains(char::is_control) {
        let key = key.to_owned();
        return Err(RecordError::TagValue { key });
    }
    Ok(())
}

impl Content {
    /// Checks the parts that the application sets.
    pub(crate) fn check(&self) -> Result<(), RecordError> {
        let offers = [&self.streams, &self.subscriptions, &self.functions];
        let mut names = offers.into_iter().flatten().chain(&self.name);
        names.try_for_each(|name| check_name(name))?;
        let mut tags = self.tags.iter();
        tags.try_for_each(|(key, value)| check_tag(key, value))?;
        if self.tags.len() > TAGS {
            return Err(RecordError::TooManyTags);
        }
        if offers.into_iter().flatten().count() > RECORD_OFFERS {
            return Err(RecordError::TooManyOffers);
        }
        let encoded = postcard::to_stdvec(&(&self.name, &self.tags, offers));
        match encoded.map_or(usize::MAX, |bytes| bytes.len()) {
            size if size > RECORD_OFFER_BYTES => Err(RecordError::TooLarge { size }),
            _ => Ok(()),
        }
    }

    /// Returns true if the content of a received record is within all limits.
    pub(super) fn is_valid(&self) -> bool {
        self.addresses.len() <= RECORD_ADDRESSES
            && self.groups.len() <= RECORD_GROUPS
            && self.check().is_ok()
    }

    pub(crate) fn set_addresses(&mut self, addresses: &[Address]) {
        let mut addresses = addresses.to_vec();
        // A relay is the only way to some peers, so it must survive the truncation.
        addresses.sort_by_key(|address| !matches!(address, Address::Relay(_)));
        let texts = addresses.iter().map(Address::to_string);
        let texts = texts.filter(|text| text.len() <= RECORD_ADDRESS_BYTES);
        self.addresses = texts.take(RECORD_ADDRESSES).collect();
    }

    pub(super) fn parse_addresses(&self) -> Vec<Address> {
        let texts = self.addresses.iter();
        texts.filter_map(|text| text.parse().ok()).collect()
    }

    pub(super) fn add_group(&mut self, group: GroupId, name: &str) {
        if self.groups.len() < RECORD_GROUPS {
            let name = &name[..name.floor_char_boundary(RECORD_GROUP_NAME_BYTES)];
            self.groups.insert(group, name.to_owned());
        }
    }

    pub(super) fn offers_mut(&mut self, kind: OfferKind) -> &mut BTreeSet<String> {
        match kind {
            OfferKind::Stream => &mut self.streams,
            OfferKind::Subscription => &mut self.subscriptions,
            OfferKind::Function => &mut self.functions,
        }
    }
}
