//! Values of any type that serde can read, made from the type alone: every field is set, every
//! option has a value, every list and map has an entry. So a test of a stored format covers fields
//! that are added later without being changed.
//!
//! [`samples`] gives the values, [`demands`] tells what a reader of the type requires. serde hands
//! the names of fields and variants to whoever deserializes a type; `Full` is a deserializer that
//! answers each request for a value with a valid one.

mod releases;

use std::collections::{BTreeMap, BTreeSet};

pub use releases::{copy_release, lost, lost_from, releases, releases_and_present};

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer as _, MapAccess,
    SeqAccess, VariantAccess, Visitor, value::Error,
};

/// Every text in a sample, map keys and identifiers included.
pub const TEXT: &str = "*";
/// The field that no type has.
const UNKNOWN_FIELD: &str = "a field that a later release adds";
/// Numbers go from 1 to this, so that they fit every type.
const MAX_NUMBER: u64 = 100;

/// Full values of a type: as many as it takes for every variant of every enum to occur in every
/// place.
pub fn samples<T: DeserializeOwned>() -> Result<Vec<T>, Error> {
    all(Walk::default())
}

/// Like [`samples`], but each text is another one, and an identifier: for conversions, which refuse
/// identifiers of another form and could mix up two fields.
pub fn distinct_samples<T: DeserializeOwned>() -> Result<Vec<T>, Error> {
    all(Walk {
        texts: Some(0),
        ..Walk::default()
    })
}

fn all<T: DeserializeOwned>(mut walk: Walk) -> Result<Vec<T>, Error> {
    let mut values = Vec::new();
    while !walk.is_complete() {
        values.push(T::deserialize(walk.begin())?);
    }
    Ok(values)
}

/// What a reader of the type requires: `Struct.field` for a field that may not be missing,
/// `Struct.*` for a struct that refuses fields it does not know.
pub fn demands<T: DeserializeOwned>() -> Result<BTreeSet<String>, Error> {
    let mut walk = Walk::default();
    // Where each field was met first: the walk as it was before that value.
    let mut met: BTreeMap<String, usize> = BTreeMap::new();
    let mut walks = Vec::new();
    while !walk.is_complete() {
        walks.push(walk.clone());
        T::deserialize(walk.begin())?;
        for place in &walk.places {
            met.entry(place.clone()).or_insert(walks.len() - 1);
        }
    }
    let refused = met.into_iter().filter(|(place, turn)| {
        let disturbed = walks.get(*turn).cloned().map(|mut walk| {
            walk.disturbed = Some(place.clone());
            T::deserialize(walk.begin()).is_err()
        });
        disturbed.unwrap_or(true)
    });
    Ok(refused.map(|(place, _turn)| place).collect())
}

/// The traversal of a type, value after value.
#[derive(Clone, Debug, Default)]
struct Walk {
    /// For the place of each enum: how often it was reached, and how many variants it has.
    enums: BTreeMap<String, (usize, usize)>,
    /// Every field that was met, as [`demands`] names them.
    places: BTreeSet<String>,
    /// The field that is left out, or the struct that gets a field too many.
    disturbed: Option<String>,
    begun: bool,
    number: u64,
    /// How many texts there were; none if all are [`TEXT`].
    texts: Option<u64>,
}

impl Walk {
    fn begin(&mut self) -> Full<'_> {
        self.begun = true;
        self.number = 0;
        Full {
            walk: self,
            path: String::new(),
        }
    }

    fn is_complete(&self) -> bool {
        self.begun && self.enums.values().all(|(reached, all)| reached >= all)
    }

    fn next_number(&mut self) -> u64 {
        self.number = self.number % MAX_NUMBER + 1;
        self.number
    }

    fn next_text(&mut self) -> String {
        self.texts.as_mut().map_or_else(
            || TEXT.to_owned(),
            |texts| {
                *texts += 1;
                format!("{texts:025}")
            },
        )
    }

    /// The next variant of the enum in this place.
    fn next_variant(&mut self, path: &str, variants: &'static [&'static str]) -> &'static str {
        let (reached, all) = self.enums.entry(path.to_owned()).or_default();
        let variant = variants.get(*reached % variants.len().max(1));
        *reached += 1;
        *all = variants.len();
        variant.copied().unwrap_or_default()
    }

    /// Notes a place and gives whether it is the disturbed one.
    fn meets(&mut self, place: String) -> bool {
        let disturbed = self.disturbed.as_ref() == Some(&place);
        self.places.insert(place);
        disturbed
    }
}

/// Deserializes a full value.
struct Full<'w> {
    walk: &'w mut Walk,
    /// Where in the value this is.
    path: String,
}

impl<'w> Full<'w> {
    fn inner(&mut self, name: &str) -> Full<'_> {
        Full {
            path: format!("{}/{name}", self.path),
            walk: self.walk,
        }
    }

    /// The fields of a struct, less the one that is left out, or with one too many.
    fn fields(self, name: &str, fields: &'static [&'static str]) -> Fields<'w> {
        let mut left: Vec<&'static str> = Vec::new();
        for field in fields {
            if !self.walk.meets(format!("{name}.{field}")) {
                left.push(*field);
            }
        }
        if self.walk.meets(format!("{name}.*")) {
            left.push(UNKNOWN_FIELD);
        }
        Fields {
            full: self,
            left: left.into_iter(),
            now: "",
        }
    }

    fn items(self, count: usize) -> Items<'w> {
        Items {
            full: self,
            left: 0..count,
        }
    }
}

macro_rules! numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u64(self.walk.next_number())
        }
    )*};
}

macro_rules! texts {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_string(self.walk.next_text())
        }
    )*};
}

impl<'de> Deserializer<'de> for Full<'_> {
    type Error = Error;

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_f32 deserialize_f64
    }

    texts! { deserialize_char deserialize_str deserialize_string deserialize_identifier }

    /// Addresses and the like are typed numbers then, not texts of a form that is not known here.
    fn is_human_readable(&self) -> bool {
        false
    }

    /// Members of Docker's JSON that take several forms all take a text.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(TEXT.as_bytes())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(TEXT.as_bytes())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(1))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(len))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(len))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.items(1))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.fields(name, fields))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = self.walk.next_variant(&self.path, variants);
        visitor.visit_enum(Variant { full: self, name })
    }
}

/// The fields of a struct.
struct Fields<'w> {
    full: Full<'w>,
    left: std::vec::IntoIter<&'static str>,
    now: &'static str,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some(name) = self.left.next() else {
            return Ok(None);
        };
        self.now = name;
        seed.deserialize(name.into_deserializer()).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.full.inner(self.now))
    }
}

/// The elements of a list or tuple, or the entries of a map.
struct Items<'w> {
    full: Full<'w>,
    left: std::ops::Range<usize>,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(number) = self.left.next() else {
            return Ok(None);
        };
        let item = self.full.inner(&number.to_string());
        seed.deserialize(item).map(Some)
    }
}

impl<'de> MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        if self.left.next().is_none() {
            return Ok(None);
        }
        seed.deserialize(self.full.inner("key")).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.full.inner("value"))
    }
}

/// A variant of an enum.
struct Variant<'w> {
    full: Full<'w>,
    name: &'static str,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name = seed.deserialize(self.name.into_deserializer())?;
        Ok((name, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.full.inner(self.name))
    }

    fn tuple_variant<V: Visitor<'de>>(mut self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.full.inner(self.name).items(len))
    }

    fn struct_variant<V: Visitor<'de>>(
        mut self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.full.inner(self.name).fields(self.name, fields))
    }
}

#[cfg(test)]
mod tests {
    use std::{net::IpAddr, time::Duration};

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    enum Shape {
        Dot,
        Line(u8),
        Box { width: u16, height: Option<u16> },
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Drawing {
        name: Option<String>,
        shapes: Vec<Shape>,
        #[serde(default)]
        tags: BTreeMap<String, bool>,
    }

    #[test]
    fn every_field_is_set_and_every_variant_occurs() {
        let drawing = |shape| Drawing {
            name: Some(TEXT.to_owned()),
            shapes: vec![shape],
            tags: BTreeMap::from([(TEXT.to_owned(), true)]),
        };
        let shapes = [
            Shape::Dot,
            Shape::Line(1),
            Shape::Box {
                width: 1,
                height: Some(2),
            },
        ];
        assert_eq!(samples::<Drawing>().unwrap(), shapes.map(drawing));
        // What serde itself implements for the standard library.
        assert_eq!(samples::<(Duration, IpAddr)>().unwrap().len(), 2);
    }

    #[test]
    fn demands_are_the_fields_without_a_default() {
        let demands = demands::<Drawing>().unwrap();
        assert_eq!(Vec::from_iter(&demands), ["Box.width", "Drawing.shapes"]);
        let strict = super::demands::<Duration>().unwrap();
        let all = ["Duration.*", "Duration.nanos", "Duration.secs"];
        assert_eq!(Vec::from_iter(&strict), all);
    }
}
