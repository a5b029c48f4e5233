//! A serializer that records everything a value tells serde, to compare values without `PartialEq`.
//!
//! Unlike postcard, a trace includes the kind of each item and the names of fields and variants.
//! Two traces are equal only if both values made the same calls. Traces are never stored or sent.

use postcard::{Error, Result};
use serde::{Serialize, Serializer, ser};

/// The name under which `Cbor` serializes. A trace records the wrapped value and not its CBOR.
pub(super) const CBOR: &str = "quorate::Cbor";

/// The collections whose elements a trace sorts, so that their order does not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sorting {
    None,
    /// Hash maps and hash sets.
    Hashed,
    /// All sequences and maps.
    All,
}

/// The record of one value.
pub(super) struct Trace {
    pub(super) bytes: Vec<u8>,
    /// The first field that was skipped outside of a `Cbor`.
    pub(super) skipped: Option<&'static str>,
    sorting: Sorting,
    in_cbor: bool,
    /// The length of `bytes` right after the header of the latest `Cbor`.
    cbor_body: Option<usize>,
}

/// The first byte of each item.
#[derive(Clone, Copy)]
enum Kind {
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    Float,
    Char,
    Text,
    Bytes,
    None,
    Some,
    Named,
    List,
    Map,
    End,
}

/// A list, map or struct that is being recorded.
pub(super) struct Compound<'a> {
    trace: &'a mut Trace,
    /// Where each element starts, if the elements are to be sorted.
    starts: Option<Vec<usize>>,
}

impl Trace {
    /// Records `value`, whose encoding has about `size` bytes.
    pub(super) fn of(value: &impl Serialize, sorting: Sorting, size: usize) -> Result<Self> {
        let mut trace = Self {
            bytes: Vec::with_capacity(size + 256),
            skipped: None,
            sorting,
            in_cbor: false,
            cbor_body: None,
        };
        value.serialize(&mut trace)?;
        Ok(trace)
    }

    #[inline]
    fn put(&mut self, kind: Kind, content: &[u8]) {
        self.bytes.push(kind as u8);
        self.bytes.extend_from_slice(content);
    }

    #[inline]
    fn put_string(&mut self, kind: Kind, content: &[u8]) {
        self.put(kind, &content.len().to_le_bytes());
        self.bytes.extend_from_slice(content);
    }

    #[inline]
    fn put_name(&mut self, name: &str) {
        self.put_string(Kind::Named, name.as_bytes());
    }

    #[inline]
    fn open(&mut self, kind: Kind, sorted: bool) -> Compound<'_> {
        self.put(kind, &[]);
        Compound {
            trace: self,
            starts: sorted.then(Vec::new),
        }
    }

    /// Returns true if the elements of the collection type `C` are to be sorted.
    fn sorts<C>(&self) -> bool {
        match self.sorting {
            Sorting::None => false,
            Sorting::All => true,
            // Serde presents a hash set like a list, so only the name of the type tells them apart.
            Sorting::Hashed => {
                let outer = std::any::type_name::<C>().split('<').next();
                outer.is_some_and(|name| name.ends_with("HashMap") || name.ends_with("HashSet"))
            }
        }
    }
}

impl Compound<'_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if let Some(starts) = &mut self.starts {
            starts.push(self.trace.bytes.len());
        }
        value.serialize(&mut *self.trace)
    }

    fn close(self) -> Result<()> {
        let bytes = &mut self.trace.bytes;
        if let Some(mut starts) = self.starts.filter(|starts| starts.len() > 1) {
            starts.push(bytes.len());
            let mut elements: Vec<_> = starts.windows(2).map(|at| &bytes[at[0]..at[1]]).collect();
            elements.sort_unstable();
            let sorted = elements.concat();
            bytes[starts[0]..].copy_from_slice(&sorted);
        }
        self.trace.put(Kind::End, &[]);
        Ok(())
    }
}

macro_rules! integers {
    ($($method:ident $type:ty, $kind:ident;)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<()> {
            self.put(Kind::$kind, &value.to_le_bytes());
            Ok(())
        }
    )*};
}

impl<'a> Serializer for &'a mut Trace {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    integers! {
        serialize_i8 i8, I8;
        serialize_i16 i16, I16;
        serialize_i32 i32, I32;
        serialize_i64 i64, I64;
        serialize_i128 i128, I128;
        serialize_u8 u8, U8;
        serialize_u16 u16, U16;
        serialize_u32 u32, U32;
        serialize_u64 u64, U64;
        serialize_u128 u128, U128;
    }

    /// `Cbor` passes its value through to a human-readable serializer. Every other type must take
    /// the path that it takes with postcard.
    fn is_human_readable(&self) -> bool {
        self.cbor_body == Some(self.bytes.len())
    }

    fn serialize_bool(self, value: bool) -> Result<()> {
        self.put(Kind::Bool, &[value.into()]);
        Ok(())
    }

    fn serialize_f32(self, value: f32) -> Result<()> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<()> {
        // The bits of a NaN may change in a conversion, and differently on each platform.
        let bits = if value.is_nan() {
            u64::MAX
        } else {
            value.to_bits()
        };
        self.put(Kind::Float, &bits.to_le_bytes());
        Ok(())
    }

    fn serialize_char(self, value: char) -> Result<()> {
        self.put(Kind::Char, &u32::from(value).to_le_bytes());
        Ok(())
    }

    fn serialize_str(self, value: &str) -> Result<()> {
        self.put_string(Kind::Text, value.as_bytes());
        Ok(())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<()> {
        self.put_string(Kind::Bytes, value);
        Ok(())
    }

    fn serialize_none(self) -> Result<()> {
        self.put(Kind::None, &[]);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        self.put(Kind::Some, &[]);
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<()> {
        self.open(Kind::List, false).close()
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<()> {
        self.put_name(name);
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_unit_struct(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<()> {
        self.put_name(name);
        let outside = self.in_cbor;
        if name == CBOR {
            (self.in_cbor, self.cbor_body) = (true, Some(self.bytes.len()));
        }
        value.serialize(&mut *self)?;
        self.in_cbor = outside;
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<()> {
        self.put_name(variant);
        value.serialize(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'a>> {
        let sorted = self.sorting == Sorting::All;
        Ok(self.open(Kind::List, sorted))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<()> {
        let sorted = self.sorts::<I>();
        let mut list = self.open(Kind::List, sorted);
        for item in items {
            list.element(&item)?;
        }
        list.close()
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound<'a>> {
        Ok(self.open(Kind::List, false))
    }

    fn serialize_tuple_struct(self, name: &'static str, len: usize) -> Result<Compound<'a>> {
        self.put_name(name);
        self.serialize_tuple(len)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Compound<'a>> {
        self.serialize_tuple_struct(variant, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Compound<'a>> {
        // A map of unknown length is a struct with `#[serde(flatten)]`, which hides its hash map.
        let flattened = self.sorting == Sorting::Hashed && len.is_none();
        let sorted = self.sorting == Sorting::All || flattened;
        Ok(self.open(Kind::Map, sorted))
    }

    fn collect_map<K, V, I>(self, entries: I) -> Result<()>
    where
        K: Serialize,
        V: Serialize,
        I: IntoIterator<Item = (K, V)>,
    {
        let sorted = self.sorts::<I>();
        let mut map = self.open(Kind::Map, sorted);
        for (key, value) in entries {
            ser::SerializeMap::serialize_entry(&mut map, &key, &value)?;
        }
        map.close()
    }

    fn serialize_struct(self, name: &'static str, len: usize) -> Result<Compound<'a>> {
        self.serialize_tuple_struct(name, len)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Compound<'a>> {
        self.serialize_tuple_struct(variant, len)
    }
}

macro_rules! lists {
    ($($trait:ident $method:ident;)*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.element(value)
            }

            fn end(self) -> Result<()> {
                self.close()
            }
        }
    )*};
}

lists! {
    SerializeSeq serialize_element;
    SerializeTuple serialize_element;
    SerializeTupleStruct serialize_field;
    SerializeTupleVariant serialize_field;
}

macro_rules! structs {
    ($($trait:ident;)*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<()> {
                self.trace.put_name(name);
                self.element(value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<()> {
                if !self.trace.in_cbor {
                    self.trace.skipped.get_or_insert(name);
                }
                Ok(())
            }

            fn end(self) -> Result<()> {
                self.close()
            }
        }
    )*};
}

structs! {
    SerializeStruct;
    SerializeStructVariant;
}

impl ser::SerializeMap for Compound<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.element(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(&mut *self.trace)
    }

    fn end(self) -> Result<()> {
        self.close()
    }
}
