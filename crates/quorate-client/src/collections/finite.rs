//! A serializer that only inspects a value, because `serde_json` silently writes a NaN as `null`.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::Error;

/// Refuses a value that contains a NaN or an infinity. Returns the value if it is a byte string.
pub(crate) struct Finite;

type Checked = Result<Option<Vec<u8>>, Error>;

/// Defines methods that ignore their arguments.
macro_rules! accept {
    ($result:ty = $value:expr; $($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$result, Error> {
            Ok($value)
        }
    )*};
}

impl Serializer for Finite {
    type Ok = Option<Vec<u8>>;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept! {
        Self::Ok = None;
        serialize_bool(bool) serialize_char(char) serialize_str(&str)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128)
        serialize_none() serialize_unit() serialize_unit_struct(&str)
        serialize_unit_variant(&str, u32, &str)
    }

    accept! {
        Self = Self;
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&str, usize) serialize_tuple_variant(&str, u32, &str, usize)
        serialize_struct(&str, usize) serialize_struct_variant(&str, u32, &str, usize)
    }

    fn serialize_f32(self, number: f32) -> Checked {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Checked {
        match number.is_finite() {
            true => Ok(None),
            false => Err(Error::custom(format!("it contains the number {number}"))),
        }
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Checked {
        Ok(Some(bytes.to_vec()))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Checked {
        value.serialize(self).map(|_| None)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Checked {
        self.serialize_some(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> Checked {
        self.serialize_some(value)
    }
}

/// Implements the traits of compound values, whose methods each inspect one element.
macro_rules! compounds {
    ($($compound:ident: $($method:ident($($name:ty)?))+;)*) => {$(
        impl ser::$compound for Finite {
            type Ok = Option<Vec<u8>>;
            type Error = Error;

            $(fn $method<T>(&mut self, $(_: $name,)? element: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                element.serialize(Self).map(drop)
            })+

            fn end(self) -> Checked {
                Ok(None)
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(&str);
    SerializeStructVariant: serialize_field(&str);
}
