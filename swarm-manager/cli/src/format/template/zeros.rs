//! Go's zero values. Docker's client runs templates over Go's types, where a field that the Engine
//! API left out is there with its zero value: `{{.Spec.Name}}` of a node without a name prints
//! nothing and is no mistake.
//!
//! The fields come from the types of `swarm-api`. [`complete`] reads an object into its type with a
//! deserialiser that learns each structure's fields on the way. It adds the missing ones to the
//! object under the name [`ABSENT`], where templates find them and `{{json .}}` does not. A map, in
//! which every key may be missing, gets `null` there.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserialize, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Map, Value};
use swarm_go::template::ABSENT;

/// Adds the fields of `T` that an object of the Engine API left out, with their zero values.
pub(super) fn complete<'de, T: Deserialize<'de>>(object: &mut Value) {
    // An object that does not fit its type, as one of a newer server, keeps what was added so far.
    drop(T::deserialize(Completing(object)));
}

/// The structures of a container or an image, with the fields that are left out when they are empty.
const OPTIONAL: [(&str, &[&str]); 4] = [
    ("", &["SizeRootFs", "SizeRw"]),
    (
        "/Config",
        &[
            "ExposedPorts",
            "Healthcheck",
            "Shell",
            "StopSignal",
            "StopTimeout",
        ],
    ),
    (
        "/HostConfig",
        &["Annotations", "Init", "Mounts", "Sysctls", "Tmpfs"],
    ),
    ("/State", &["Health"]),
];
/// Their maps.
const MAPS: [&str; 3] = [
    "/Config/Labels",
    "/NetworkSettings/Networks",
    "/NetworkSettings/Ports",
];

/// The same for a container or an image, so that `{{if .State.Health}}` is no mistake.
pub(super) fn complete_untyped(object: &mut Value) {
    let structures = OPTIONAL.into_iter().map(|(path, fields)| {
        let fields = fields
            .iter()
            .map(|field| ((*field).to_owned(), Value::Null));
        (path, Value::Object(fields.collect()))
    });
    for (path, absent) in structures.chain(MAPS.map(|path| (path, Value::Null))) {
        if let Some(Value::Object(found)) = object.pointer_mut(path) {
            found.insert(ABSENT.to_owned(), absent);
        }
    }
}

/// Reads one value, and replaces it by its type's zero value if it is `null`.
struct Completing<'a>(&'a mut Value);

impl IntoDeserializer<'_, Error> for Completing<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Scalars: what is read does not matter, only which type is asked for.
macro_rules! scalars {
    ($($method:ident => $visit:ident($zero:expr),)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            if self.0.is_null() {
                *self.0 = Value::from($zero);
            }
            visitor.$visit($zero)
        })*
    };
}

impl<'de> Deserializer<'de> for Completing<'_> {
    type Error = Error;

    scalars! {
        deserialize_bool => visit_bool(false),
        deserialize_i32 => visit_i32(0),
        deserialize_i64 => visit_i64(0),
        deserialize_u8 => visit_u8(0),
        deserialize_u16 => visit_u16(0),
        deserialize_u32 => visit_u32(0),
        deserialize_u64 => visit_u64(0),
        deserialize_f64 => visit_u64(0),
        deserialize_str => visit_str(""),
        deserialize_string => visit_str(""),
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() {
            *self.0 = Value::Array(Vec::new());
        }
        let items = self.0.as_array_mut().into_iter().flatten();
        visitor.visit_seq(SeqDeserializer::new(items.map(Completing)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() {
            *self.0 = Value::Object(Map::new());
        }
        let Some(object) = self.0.as_object_mut() else {
            return self.deserialize_any(visitor);
        };
        let members = object.iter_mut();
        let members = members.map(|(name, value)| (name.as_str(), Completing(value)));
        let read = visitor.visit_map(MapDeserializer::new(members));
        object.insert(ABSENT.to_owned(), Value::Null);
        read
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.0.is_null() {
            *self.0 = Value::Object(Map::new());
        }
        let Some(object) = self.0.as_object_mut() else {
            return self.deserialize_any(visitor);
        };
        let missing = fields.iter().filter(|field| !object.contains_key(**field));
        let mut absent: Map<String, Value> = missing
            .map(|field| ((*field).to_owned(), Value::Null))
            .collect();
        let members = object.iter_mut().chain(&mut absent);
        let members = members.map(|(name, value)| (name.as_str(), Completing(value)));
        let read = visitor.visit_map(MapDeserializer::new(members));
        object.insert(ABSENT.to_owned(), Value::Object(absent));
        read
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Untyped members stay as they are.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i128 u128 f32 char bytes byte_buf unit unit_struct tuple tuple_struct enum
        identifier ignored_any
    }
}
