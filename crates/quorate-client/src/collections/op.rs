//! Operations as values, and the requests that run them.

use std::{
    collections::BTreeMap,
    fmt,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use data_encoding::BASE64;
use hyper::Method;
use quorate_api::{
    escape,
    limits::TXN_BODY,
    wire::{CollectionItem, CollectionPage, OperationResult},
};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::{Listing, finite::Finite, item::Decoded};
use crate::{
    client::{Client, body},
    error::Error,
    kv::{Cursor, checked},
    limits::NAME_BYTES,
    listing::Page,
    transaction::Condition,
    unstable::{
        answer::Answer,
        call::{ApiRequest, parameter, segment},
    },
};

/// An operation with the result `T`. Await it to run it, or pass it to
/// [`Transaction::then`](crate::Transaction::then), which also takes a reference.
///
/// Awaiting is one call with the client's retries. A read is linearizable and cancel-safe. A write
/// is applied at most once, and may still be applied if its future is dropped. A function that
/// needs a `Future`, such as `tokio::spawn`, takes [`IntoFuture::into_future`].
///
/// An invalid name or argument is reported when the operation runs. The
/// [`code`](Error::code) of a refusal is, for example, `wrong_kind` or `read_only`.
#[must_use = "an operation does nothing until it is awaited or committed"]
pub struct Op<T> {
    pub(crate) step: Arc<Step>,
    is_write: bool,
    decode: fn(&str) -> Decoded<T>,
}

/// The collection to which a handle refers.
#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) client: Client,
    pub(crate) kind: &'static str,
    pub(crate) name: Arc<str>,
}

/// The fields of a JSON object.
pub(crate) type Fields = BTreeMap<String, Box<RawValue>>;

/// An operation or a condition, with its arguments or the reason why one is invalid.
#[derive(Debug)]
pub(crate) struct Step {
    handle: Handle,
    name: &'static str,
    arguments: Result<Fields, Error>,
    /// A flag to set once the operation has run.
    has_run: Option<Arc<AtomicBool>>,
}

impl Handle {
    pub(crate) fn new(client: &Client, kind: &'static str, name: &str) -> Self {
        let (client, name) = (client.clone(), name.into());
        Self { client, kind, name }
    }

    pub(crate) fn step(&self, name: &'static str) -> Step {
        Step {
            handle: self.clone(),
            name,
            arguments: Ok(Fields::new()),
            has_run: None,
        }
    }

    /// Returns a step on one key.
    pub(crate) fn at<K: Serialize + ?Sized>(&self, name: &'static str, key: &K) -> Step {
        self.step(name).with("key", key)
    }

    pub(crate) fn route(&self, operation: &str) -> Result<String, Error> {
        let (kind, name) = (self.kind, segment(self.checked_name()?));
        Ok(format!("/v1/collections/{kind}/{name}/{operation}"))
    }

    fn checked_name(&self) -> Result<&str, Error> {
        match &*self.name {
            name @ ("" | "." | "..") => Err(Error::invalid(format!(
                "a collection cannot be called \"{name}\""
            ))),
            name if name.len() > NAME_BYTES => Err(Error::invalid(format!(
                "the collection's name has {} bytes, and the limit is {NAME_BYTES}",
                name.len()
            ))),
            name => Ok(name),
        }
    }

    /// Reads all pages of the operation `list`.
    pub(super) async fn items<T>(
        &self,
        prefix: Option<&str>,
        decode: fn(&CollectionItem) -> Decoded<T>,
    ) -> Result<Listing<T>, Error> {
        // The items are decoded at the end, so that the future is `Send` for every `T`.
        let request = self.step("list").maybe("prefix", prefix).get()?;
        let (stored, cursor, is_exact) = self.client.listing(&request, page).await?;
        let items = stored.into_iter().map(|item| self.decode(&item, decode));
        let items = items.collect::<Result<_, _>>()?;
        Ok(Listing {
            items,
            cursor,
            is_exact,
        })
    }

    pub(crate) fn decode<T>(
        &self,
        item: &CollectionItem,
        decode: fn(&CollectionItem) -> Decoded<T>,
    ) -> Result<T, Error> {
        let json = || serde_json::to_string(item).unwrap_or_default();
        decode(item).map_err(|why| Error::mismatch(format!("in the {self:?}, {why}"), json()))
    }
}

fn page(answer: &Answer) -> Result<Page<CollectionItem>, Error> {
    let OperationResult::<CollectionPage> { result, cursor, .. } = body(answer)?;
    Ok(Page {
        items: result.items,
        cursor: Cursor::from_peer(cursor.as_deref())?,
        next: result.next.map(String::into_bytes),
        snapshot: result.snapshot,
    })
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} \"{}\"", self.kind, escape::inert(&self.name))
    }
}

impl Step {
    /// Adds an argument. Bytes go into the field that ends in `_base64`.
    pub(super) fn with<T: Serialize + ?Sized>(mut self, name: &str, value: &T) -> Self {
        let field = value.serialize(Finite).and_then(|bytes| match bytes {
            Some(bytes) => to_raw_value(&BASE64.encode(&bytes)).map(|json| ("_base64", json)),
            None => to_raw_value(value).map(|json| ("", json)),
        });
        self.arguments = self.arguments.and_then(|mut arguments| {
            let invalid = |why| Error::invalid(format!("the argument {name} has no JSON: {why}"));
            let (suffix, json) = field.map_err(invalid)?;
            arguments.insert(format!("{name}{suffix}"), json);
            Ok(arguments)
        });
        self
    }

    /// Adds an argument that may be absent, which differs from `null`.
    pub(crate) fn maybe<T: Serialize + ?Sized>(self, name: &str, value: Option<&T>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Has the operation set `flag` once it has run, alone or in a transaction.
    pub(super) fn reporting_to(self, flag: &Arc<AtomicBool>) -> Self {
        let has_run = Some(Arc::clone(flag));
        Self { has_run, ..self }
    }

    pub(crate) fn report_run(&self) {
        if let Some(flag) = &self.has_run {
            flag.store(true, Relaxed);
        }
    }

    pub(super) fn read<T>(self, decode: fn(&str) -> Decoded<T>) -> Op<T> {
        Op {
            is_write: false,
            ..self.write(decode)
        }
    }

    pub(super) fn write<T>(self, decode: fn(&str) -> Decoded<T>) -> Op<T> {
        Op {
            step: Arc::new(self),
            is_write: true,
            decode,
        }
    }

    pub(super) fn test(self) -> Condition {
        Condition::on_collection(self)
    }

    /// Returns the step as an element of a transaction, with its name in the field `role`.
    pub(crate) fn element(&self, role: &str) -> Result<Fields, Error> {
        let Self { handle, name, .. } = self;
        let element = Self {
            arguments: self.arguments.clone(),
            ..handle.step(name)
        };
        let element = element.with("name", handle.checked_name()?);
        element.with("kind", handle.kind).with(role, name).arguments
    }

    /// Returns the request of a read. A query has only text, which holds the JSON of other keys.
    pub(crate) fn get(&self) -> Result<ApiRequest, Error> {
        let mut path = self.path()?;
        for (name, json) in self.arguments.as_ref().map_err(Error::clone)? {
            let text = serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned());
            if name == "key" || name == "prefix" {
                checked(text.as_bytes())?;
            }
            path += &parameter(name, text);
        }
        Ok(self.handle.client.request(Method::GET, &path))
    }

    fn post(&self) -> Result<ApiRequest, Error> {
        let request = self.handle.client.request(Method::POST, &self.path()?);
        with_body(request, self.arguments.as_ref().map_err(Error::clone)?)
    }

    fn path(&self) -> Result<String, Error> {
        Ok(self.handle.route(self.name)? + "?missing=empty")
    }
}

/// Adds a JSON body. A peer may close the connection on a body over its limit, which would look
/// like an unknown outcome.
pub(crate) fn with_body(request: ApiRequest, body: &impl Serialize) -> Result<ApiRequest, Error> {
    let request = request.with_json(body);
    match request.body.len() {
        ..=TXN_BODY => Ok(request),
        size => Err(Error::invalid(format!(
            "the request has {size} bytes of JSON, and the limit is {TXN_BODY}"
        ))),
    }
}

impl<T> Op<T> {
    /// Converts the result of the operation, which has run.
    pub(crate) fn finish(&self, result: &RawValue) -> Result<T, Error> {
        (self.decode)(result.get()).map_err(|why| {
            let Step { handle, name, .. } = &*self.step;
            let message = match self.is_write {
                true => format!("the {name} was applied to the {handle:?}, but {why}"),
                false => format!("in the {handle:?}, {why}"),
            };
            Error::mismatch(message, result.get().to_owned())
        })
    }
}

impl<T: 'static> IntoFuture for Op<T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let client = &self.step.handle.client;
            let OperationResult::<Box<RawValue>> { result, .. } = match self.is_write {
                true => client.write(self.step.post()?, body).await?,
                false => body(&client.repeat(&self.step.get()?).await?.0)?,
            };
            self.step.report_run();
            self.finish(&result)
        })
    }
}

impl<T> fmt::Debug for Op<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.step.fmt(f)
    }
}
