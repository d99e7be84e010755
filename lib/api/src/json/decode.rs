//! Reads JSON as Go does. The names of fields are compared without regard to case. If a field
//! occurs twice, the last value is used. `null` means the zero value. A member that nothing acts on is
//! named in an error or a warning ([`crate::json::unsupported_fields`]). The keys of maps belong to
//! the user and are not changed.

use serde::{
    Deserializer,
    de::{
        Deserialize, DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess,
        SeqAccess, Unexpected, Visitor,
    },
    forward_to_deserialize_any,
};
use serde_json::{Error, Map, Value};

use crate::{
    HttpError,
    json::{
        is_empty,
        unsupported_fields::{self, Finding, Unsupported},
    },
};

/// The most warnings about one request, and the most characters of a field's name in one.
const MAX_WARNINGS: usize = 16;
const MAX_NAME: usize = 128;

/// A request, with those of its members that nothing acts on.
#[derive(Debug)]
pub struct Parsed<T> {
    /// The request.
    pub value: T,
    /// The names of the members that the Engine API does not have.
    pub unknown: Vec<String>,
    /// A sentence about each setting that has no effect.
    pub without_effect: Vec<String>,
}

impl<T> Parsed<T> {
    /// For `Warnings` in the reply.
    pub fn warnings(&self) -> Vec<String> {
        let text = |name| format!("{name} is ignored: the Engine API has no such field");
        let unknown = self.unknown.iter().map(text);
        self.without_effect.iter().cloned().chain(unknown).collect()
    }
}

/// Parses the body of a request whose reply has no warnings. They are logged instead.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, HttpError> {
    let parsed = parse_request(body)?;
    for setting in &parsed.without_effect {
        tracing::warn!("{setting}");
    }
    if !parsed.unknown.is_empty() {
        // Some clients add such members to every request.
        tracing::debug!(members = ?parsed.unknown, "ignoring unknown members of a request");
    }
    Ok(parsed.value)
}

/// Parses the body of a request.
pub fn parse_request<T: DeserializeOwned>(body: &[u8]) -> Result<Parsed<T>, HttpError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(HttpError::invalid_json(
            "got EOF while reading request body",
        ));
    }
    let mut context = Context::default();
    let read = read(body, &mut context);
    if let Some(refusal) = context.unsupported {
        return Err(refusal);
    }
    Ok(Parsed {
        value: read?,
        unknown: context.unknown,
        without_effect: context.without_effect,
    })
}

/// Parses the response of an engine. Unknown fields are ignored, because the engine may be newer.
pub fn parse_response<T: DeserializeOwned>(body: &[u8]) -> Result<T, HttpError> {
    read(body, &mut Context::default())
}

fn read<T: DeserializeOwned>(body: &[u8], context: &mut Context) -> Result<T, HttpError> {
    let value = serde_json::from_slice(body).map_err(HttpError::invalid_json)?;
    let reader = Reader {
        value,
        context: &mut *context,
    };
    T::deserialize(reader).map_err(|error| match context.path.join(".").as_str() {
        "" => HttpError::invalid_json(error),
        path => HttpError::invalid_json(format!("{path}: {error}")),
    })
}

/// Reads a field that has `#[unsupported]`. If the field is part of a request, the [`Reader`] notes
/// that it is not supported.
pub(crate) fn unsupported<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    source: D,
) -> Result<T, D::Error> {
    UnsupportedField::deserialize(source).map(|UnsupportedField(value)| value)
}

/// The name of this type tells a [`Reader`] that the field has `#[unsupported]`. Other
/// deserializers only read the value.
#[derive(serde::Deserialize)]
struct UnsupportedField<T>(T);

/// The position in the JSON value that is being read, and the members that nothing acts on.
#[derive(Debug, Default)]
struct Context {
    /// Names of the fields that enclose the current value. After an error: the position of the
    /// error.
    path: Vec<String>,
    /// The error about the first field that is not supported.
    unsupported: Option<HttpError>,
    unknown: Vec<String>,
    without_effect: Vec<String>,
}

impl Context {
    /// Checks a member of a struct. `field` is the struct's name for it, if it has such a field.
    fn check_member(&mut self, structure: &str, field: Option<&str>, key: &str, value: &Value) {
        let name = field.unwrap_or(key);
        let (list, text) = match unsupported_fields::check(structure, name, field.is_some(), value)
        {
            None => return,
            Some(Finding::Refused(problem)) => return self.refuse(Some(name), problem),
            Some(Finding::Unknown) => {
                let text = self.name_of(Some(name));
                (&mut self.unknown, text)
            }
            Some(Finding::NoEffect(reason)) => {
                let text = format!("{} has no effect: {reason}", self.name_of(Some(name)));
                (&mut self.without_effect, text)
            }
        };
        if list.len() < MAX_WARNINGS && !list.contains(&text) {
            list.push(text);
        }
    }

    /// Notes that the current value is not supported, or the given member of it.
    fn refuse(&mut self, member: Option<&str>, problem: Unsupported) {
        let field = self.name_of(member);
        self.unsupported.get_or_insert_with(|| problem.of(&field));
    }

    /// How a message names the current value, or the given member of it.
    fn name_of(&self, member: Option<&str>) -> String {
        let path = self.path.iter().map(String::as_str).chain(member);
        // The outermost names contain no information for the user.
        let path = path.enumerate().skip_while(|(depth, part)| {
            *depth < self.path.len() && matches!(*part, "TaskTemplate" | "Spec")
        });
        let name = path.map(|(_, part)| part).collect::<Vec<_>>().join(".");
        name.escape_debug().take(MAX_NAME).collect()
    }
}

/// A JSON value that is being read.
#[derive(Debug)]
struct Reader<'a> {
    value: Value,
    context: &'a mut Context,
}

impl Reader<'_> {
    /// Replaces `null` by the zero value of the type that is being read.
    fn with_zero(mut self, zero: impl Into<Value>) -> Self {
        if self.value.is_null() {
            self.value = zero.into();
        }
        self
    }
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let reader = self.with_zero(Map::new());
        if reader.value.is_array() {
            // serde would assign the items to the fields in order.
            return Err(Error::invalid_type(Unexpected::Seq, &visitor));
        }
        let Value::Object(members) = reader.value else {
            return reader.value.deserialize_any(visitor);
        };
        let mut known = Map::new();
        for (key, value) in members {
            let mut fields = fields.iter();
            let field = fields.find(|field| field.eq_ignore_ascii_case(&key));
            reader
                .context
                .check_member(name, field.copied(), &key, &value);
            if let (Some(field), false) = (field, value.is_null()) {
                known.insert((*field).to_owned(), value);
            }
        }
        visitor.visit_map(Members::new(known, reader.context))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let reader = self.with_zero(Map::new());
        let Value::Object(members) = reader.value else {
            return reader.value.deserialize_any(visitor);
        };
        visitor.visit_map(Members::new(members, reader.context))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let reader = self.with_zero(Vec::<Value>::new());
        let Value::Array(items) = reader.value else {
            return reader.value.deserialize_any(visitor);
        };
        visitor.visit_seq(Items {
            items: items.into_iter(),
            context: reader.context,
        })
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.with_zero("").value.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == "UnsupportedField" && !is_empty(&self.value) {
            self.context.refuse(None, Unsupported::default());
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.value.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.value.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str bytes byte_buf unit unit_struct tuple
        tuple_struct identifier ignored_any
    }
}

/// Members of an object that is being read.
#[derive(Debug)]
struct Members<'a> {
    left: serde_json::map::IntoIter,
    /// The value of the member whose key was read last.
    value: Value,
    context: &'a mut Context,
}

impl<'a> Members<'a> {
    fn new(members: Map<String, Value>, context: &'a mut Context) -> Self {
        Self {
            left: members.into_iter(),
            value: Value::Null,
            context,
        }
    }
}

impl<'de> MapAccess<'de> for Members<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some((key, value)) = self.left.next() else {
            return Ok(None);
        };
        self.value = value;
        self.context.path.push(key.clone());
        seed.deserialize(key.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let value = seed.deserialize(Reader {
            value: self.value.take(),
            context: self.context,
        })?;
        self.context.path.pop();
        Ok(value)
    }
}

/// Items of a list that is being read.
#[derive(Debug)]
struct Items<'a> {
    items: std::vec::IntoIter<Value>,
    context: &'a mut Context,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(value) = self.items.next() else {
            return Ok(None);
        };
        let context = &mut *self.context;
        seed.deserialize(Reader { value, context }).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::swarm::{cluster::JoinRequest, endpoint::EndpointSpec, service_spec::ServiceSpec};

    fn service(request: &Value) -> Result<ServiceSpec, String> {
        parse(request.to_string().as_bytes()).map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn field_names_are_case_insensitive() {
        let spec = service(&json!({
            "name": "web", "LABELS": {"Tier": "a", "tier": "b"}, "mode": {"global": {}},
            "tasktemplate": {"containerSpec": {"image": "web:1", "dnsconfig": {"Search": ["x"]}}}
        }))
        .unwrap();
        assert_eq!(spec.name, "web");
        assert!(spec.mode.global.is_some());
        assert_eq!(spec.labels.len(), 2, "the keys of labels are the user's");
        let container = spec.task_template.container_spec.unwrap();
        assert_eq!(container.image, "web:1");
        assert_eq!(container.dns_config.unwrap().search, ["x"]);
    }

    #[test]
    fn the_last_of_several_spellings_is_used_and_null_means_zero() {
        let body =
            br#"{"Name":"a","name":"b","NAME":null,"Labels":{"x":null},"TaskTemplate":null}"#;
        let spec: ServiceSpec = parse(body).unwrap();
        assert_eq!(spec.name, "b");
        assert_eq!(spec.labels["x"], "");
        let lists = br#"{"Ports":[null,{"TargetPort":80}]}"#;
        assert_eq!(parse::<EndpointSpec>(lists).unwrap().ports.len(), 2);
    }

    #[test]
    fn errors_about_wrong_types_name_the_field() {
        for (request, text) in [
            (
                json!([]),
                "invalid type: sequence, expected struct ServiceSpec",
            ),
            (
                json!(7),
                "invalid type: integer `7`, expected struct ServiceSpec",
            ),
            (
                json!({"Name": 1}),
                "Name: invalid type: integer `1`, expected a string",
            ),
            (
                json!({"TaskTemplate": {"ContainerSpec": {"Env": "A=1"}}}),
                "TaskTemplate.ContainerSpec.Env: invalid type: string \"A=1\", expected a sequence",
            ),
            (
                json!({"Mode": {"Replicated": {"Replicas": -1}}}),
                "Mode.Replicated.Replicas: invalid value: integer `-1`, expected u64",
            ),
            (
                json!({"Mode": ["x"]}),
                "Mode: invalid type: sequence, expected struct ServiceMode",
            ),
        ] {
            assert_eq!(
                service(&request).unwrap_err(),
                format!("invalid JSON: {text}")
            );
        }
    }

    #[test]
    fn bodies_that_are_not_json_are_refused() {
        let refusal = |body: &[u8]| parse::<JoinRequest>(body).unwrap_err().to_string();
        assert_eq!(
            refusal(b" "),
            "invalid JSON: got EOF while reading request body"
        );
        let deep = format!("{{\"x\":{}", "[".repeat(100_000));
        for body in [b"{}x".as_slice(), b"{\"a\":", b"\xff", deep.as_bytes()] {
            assert!(refusal(body).starts_with("invalid JSON: "));
        }
    }

    #[test]
    fn responses_of_newer_engines_are_read() {
        let response =
            br#"{"Name":"web","SomethingNew":{"x":1},"TaskTemplate":{"LogDriver":{"Name":"x"}}}"#;
        assert_eq!(parse_response::<ServiceSpec>(response).unwrap().name, "web");
    }
}
