//! The YAML of a Compose file, with the tags `!reset` and `!override` of the Compose specification.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use serde_saphyr::Tagged;

/// The content of a file.
#[derive(Debug)]
pub(super) struct Document {
    /// Without the fields that have `!reset`.
    pub(super) value: Value,
    /// The paths of the fields that have one of the tags. What earlier files or extended services say there does not count.
    pub(super) cleared: Vec<Vec<String>>,
}

pub(super) fn parse(text: &str) -> Result<Document, String> {
    let options = serde_saphyr::options! {
        // As in Docker, `yes` is a text and `0440` a number with base 8.
        strict_booleans: true,
        legacy_octal_numbers: true,
        with_snippet: false,
    };
    let root: Tagged<Node> = serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| format!("yaml: {error}"))?;
    let mut cleared = Vec::new();
    let value = untagged(root, &[], Some(&mut cleared))?;
    if !value.is_object() {
        return Err("Top-level object must be a mapping".to_owned());
    }
    Ok(Document { value, cleared })
}

/// A value whose members still have their tags.
enum Node {
    Scalar(Value),
    List(Vec<Tagged<Self>>),
    Fields(Vec<(String, Tagged<Self>)>),
}

/// Notes the tags of fields in `cleared`. Inside of lists there is none: their items have no path.
fn untagged(
    Tagged(node, tag): Tagged<Node>,
    path: &[String],
    mut cleared: Option<&mut Vec<Vec<String>>>,
) -> Result<Value, String> {
    if let Some(tag) = tag.filter(|tag| tag != "!" && !tag.starts_with("tag:yaml.org,2002:")) {
        let path = path.join(".");
        return Err(format!("yaml: the tag {tag} is not supported in {path:?}"));
    }
    match node {
        Node::Scalar(value) => Ok(value),
        Node::List(items) => {
            let items = items.into_iter();
            items.map(|item| untagged(item, path, None)).collect()
        }
        Node::Fields(fields) => {
            let mut kept = Map::new();
            for (name, mut field) in fields {
                let path = [path, std::slice::from_ref(&name)].concat();
                let (resets, overrides) = (has(&field, "!reset"), has(&field, "!override"));
                if let Some(cleared) = cleared.as_deref_mut().filter(|_| resets || overrides) {
                    cleared.push(path.clone());
                    field.1 = None;
                }
                let value = untagged(field, &path, cleared.as_deref_mut())?;
                if !resets {
                    kept.insert(name, value);
                }
            }
            Ok(kept.into())
        }
    }
}

fn has(node: &Tagged<Node>, tag: &str) -> bool {
    node.1.as_deref() == Some(tag)
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_any(Nodes)
    }
}

struct Nodes;

impl<'de> Visitor<'de> for Nodes {
    type Value = Node;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut source: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = source.next_element()? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut source: A) -> Result<Node, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = source.next_entry()? {
            fields.push(field);
        }
        Ok(Node::Fields(fields))
    }
}
