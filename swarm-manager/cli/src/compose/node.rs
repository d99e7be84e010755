//! The values of a stack file, each with the line on which it is written, and the errors that name
//! such a line.

use std::fmt;
use std::rc::Rc;

use indexmap::IndexMap;
use serde_json::Value;

use crate::format::text::ellipsis;

/// The members of a mapping, in the order of the file.
pub(super) type Members = IndexMap<String, Node>;

/// Where a value is written.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) file: Rc<str>,
    pub(super) line: usize,
}

/// A value. Clones share their content, so an alias costs no memory.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) place: Place,
    /// `!override` or `!reset`: what earlier files or extended services say here does not count.
    pub(super) replaces: bool,
    pub(super) data: Rc<Data>,
}

#[derive(Debug, Clone)]
pub(super) enum Data {
    Null,
    /// `!reset`. It stays until all files are merged.
    Reset,
    /// A scalar without quotes, as typed. Its field decides whether it is a number.
    Plain(String),
    /// A string, or a number or boolean that has been parsed.
    Scalar(Value),
    List(Vec<Node>),
    Map(Members),
}

impl Place {
    pub(super) fn node(&self, data: Data) -> Node {
        Node {
            place: self.clone(),
            replaces: false,
            data: Rc::new(data),
        }
    }

    pub(super) fn problem(&self, text: impl Into<String>) -> Problem {
        Problem {
            place: self.clone(),
            field: Vec::new(),
            text: text.into(),
            is_complete: false,
        }
    }
}

impl Node {
    /// Other content with the line and the tag of this value.
    pub(super) fn with(&self, data: Data) -> Self {
        Self {
            replaces: self.replaces,
            ..self.place.node(data)
        }
    }

    /// A scalar on the line of this value.
    pub(super) fn scalar(&self, value: impl Into<Value>) -> Self {
        self.place.node(Data::Scalar(value.into()))
    }

    /// A mapping in the place of this value.
    pub(super) fn mapping<'a>(&self, members: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        let members = members.into_iter();
        let members = members.map(|(name, member)| (name.to_owned(), member));
        self.with(Data::Map(members.collect()))
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(*self.data, Data::Null)
    }

    pub(super) fn is_reset(&self) -> bool {
        matches!(*self.data, Data::Reset)
    }

    pub(super) fn text(&self) -> Option<&str> {
        match &*self.data {
            Data::Plain(text) => Some(text),
            Data::Scalar(value) => value.as_str(),
            Data::Null | Data::Reset | Data::List(_) | Data::Map(_) => None,
        }
    }

    pub(super) fn list(&self) -> Option<&[Self]> {
        let Data::List(items) = &*self.data else {
            return None;
        };
        Some(items)
    }

    /// The items of a list, or else the value itself.
    pub(super) fn one_or_more(&self) -> &[Self] {
        self.list().unwrap_or_else(|| std::slice::from_ref(self))
    }

    pub(super) fn list_mut(&mut self) -> Option<&mut Vec<Self>> {
        let Data::List(items) = Rc::make_mut(&mut self.data) else {
            return None;
        };
        Some(items)
    }

    pub(super) fn map(&self) -> Option<&Members> {
        let Data::Map(members) = &*self.data else {
            return None;
        };
        Some(members)
    }

    pub(super) fn map_mut(&mut self) -> Option<&mut Members> {
        let Data::Map(members) = Rc::make_mut(&mut self.data) else {
            return None;
        };
        Some(members)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.map()?.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.map_mut()?.get_mut(name)
    }

    pub(super) fn set(&mut self, name: &str, member: Self) {
        if let Some(members) = self.map_mut() {
            members.insert(name.to_owned(), member);
        }
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Self> {
        self.map_mut()?.shift_remove(name)
    }

    /// The scalar in a field as text, which is empty without one.
    pub(super) fn field(&self, name: &str) -> String {
        match self.get(name).map(Self::to_json) {
            Some(Value::String(text)) => text,
            Some(Value::Null) | None => String::new(),
            Some(other) => other.to_string(),
        }
    }

    /// The items of the list in a field.
    pub(super) fn items(&self, name: &str) -> &[Self] {
        self.get(name).and_then(Self::list).unwrap_or_default()
    }

    /// The members of the mapping in a field.
    pub(super) fn members(&self, name: &str) -> impl Iterator<Item = (&String, &Self)> {
        self.get(name).and_then(Self::map).into_iter().flatten()
    }

    pub(super) fn members_mut(&mut self, name: &str) -> impl Iterator<Item = (&String, &mut Self)> {
        let members = self.get_mut(name).and_then(Self::map_mut);
        members.into_iter().flatten()
    }

    /// A copy in which `change` has replaced each item or member.
    pub(super) fn try_map(
        &self,
        mut change: impl FnMut(&Self) -> Result<Self, Problem>,
    ) -> Result<Self, Problem> {
        let mut changed = self.clone();
        for (index, item) in changed.list_mut().into_iter().flatten().enumerate() {
            *item = change(item).map_err(|problem| problem.within(index))?;
        }
        for (name, member) in changed.map_mut().into_iter().flatten() {
            *member = change(member).map_err(|problem| problem.within(name))?;
        }
        Ok(changed)
    }

    pub(super) fn to_json(&self) -> Value {
        match &*self.data {
            Data::Null | Data::Reset => Value::Null,
            Data::Plain(text) => text.as_str().into(),
            Data::Scalar(value) => value.clone(),
            Data::List(items) => items.iter().map(Self::to_json).collect(),
            Data::Map(members) => {
                let members = members.iter();
                members.map(|(name, it)| (name, it.to_json())).collect()
            }
        }
    }

    pub(super) fn problem(&self, text: impl Into<String>) -> Problem {
        self.place.problem(text)
    }

    /// The error for a value of the wrong shape.
    pub(super) fn must_be(&self, expected: &str) -> Problem {
        let found = match &*self.data {
            Data::Null | Data::Reset => "empty".to_owned(),
            Data::Plain(_) | Data::Scalar(_) => quoted(self.text().unwrap_or_default()),
            Data::List(_) => "a list".to_owned(),
            Data::Map(_) => "a mapping".to_owned(),
        };
        self.problem(format!("must be {expected}, not {found}"))
    }
}

/// A user's text for a message.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", ellipsis(text, 80))
}

/// What is wrong with a value: `stack.yml:7: services.web.ports.0: invalid hostPort: x`.
#[derive(Debug)]
pub(super) struct Problem {
    place: Place,
    /// The innermost name comes first.
    field: Vec<String>,
    /// One that begins with "is" or "must" continues the field's name.
    text: String,
    is_complete: bool,
}

impl Problem {
    /// Adds the name or index that the value has in its parent.
    pub(super) fn within(mut self, name: impl fmt::Display) -> Self {
        if !self.is_complete {
            self.field.push(ellipsis(&name.to_string(), 80));
        }
        self
    }

    /// Adds the names from the top of the file. Files that include this one add no more.
    pub(super) fn at(self, path: &[&str]) -> Self {
        Self {
            is_complete: true,
            ..path.iter().rev().fold(self, Self::within)
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// More than any known field has.
        const SHOWN: usize = 10;
        write!(out, "{}:{}: ", self.place.file, self.place.line)?;
        let field: Vec<&str> = self.field.iter().rev().map(String::as_str).collect();
        let field = field[..field.len().min(SHOWN)].join(".");
        let continues = self.text.starts_with("is ") || self.text.starts_with("must ");
        let text = ellipsis(&self.text, 1000);
        match (field.as_str(), continues) {
            ("", true) => write!(out, "the file {text}"),
            ("", false) => write!(out, "{text}"),
            (field, true) => write!(out, "{field} {text}"),
            (field, false) => write!(out, "{field}: {text}"),
        }
    }
}

impl From<Problem> for String {
    fn from(problem: Problem) -> Self {
        problem.to_string()
    }
}
