//! Runs a parsed template over JSON data.

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};

use serde_json::Value;

use super::{
    ABSENT, Budget, Functions, LABELS, Mode, TemplateError, functions, is_hidden,
    parser::{Base, Node, Operand, Pipeline, Place},
    show::{show, truth},
};
use crate::template::MAX_TEMPLATE_BYTES;

/// What a step or a value counts besides its text, in bytes: about the size of a value in memory.
const STEP: usize = 32;

static NULL: Value = Value::Null;
const START: Place = Place { line: 1, column: 0 };

/// A value, or the name of the field that is not there.
#[derive(Debug, Clone)]
enum Found {
    Value(Value),
    Missing {
        field: String,
        path: String,
        place: Place,
    },
}

/// Runs the nodes over `data`.
pub(super) fn run(
    nodes: &[Node],
    data: &Value,
    mode: Mode,
    functions: &dyn Functions,
    budget: &mut Budget,
) -> Result<String, TemplateError> {
    let mut scope = Scope {
        root: data,
        variables: Vec::new(),
        mode,
        functions,
        budget,
        out: String::new(),
    };
    scope.nodes(nodes, data)?;
    Ok(scope.out)
}

struct Scope<'a> {
    /// The value of `$`.
    root: &'a Value,
    variables: Vec<(String, Value)>,
    mode: Mode,
    functions: &'a dyn Functions,
    budget: &'a mut Budget,
    out: String,
}

fn error(place: &Place, action: &str, reason: String) -> TemplateError {
    TemplateError::Data {
        line: place.line,
        column: place.column,
        action: action.to_owned(),
        reason,
    }
}

impl Found {
    fn or_error(self) -> Result<Value, TemplateError> {
        match self {
            Self::Value(value) => Ok(value),
            Self::Missing { field, path, place } => Err(error(
                &place,
                &path,
                format!("can't evaluate field {field}"),
            )),
        }
    }
}

/// The items of a `range`, each with its position or key. Keys are sorted.
fn items(value: Value, over: &Pipeline) -> Result<Vec<(Value, Value)>, TemplateError> {
    Ok(match value {
        Value::Null => Vec::new(),
        Value::Array(list) => list
            .into_iter()
            .enumerate()
            .map(|(at, item)| (at.into(), item))
            .collect(),
        Value::Object(map) => {
            let mut pairs: Vec<_> = map.into_iter().filter(|(key, _)| !is_hidden(key)).collect();
            pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
            pairs
                .into_iter()
                .map(|(key, item)| (key.into(), item))
                .collect()
        }
        // The value may be a secret's content, so the error does not show it.
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            let reason = "range can't iterate over this value".to_owned();
            return Err(error(&over.place, "range", reason));
        }
    })
}

impl Scope<'_> {
    /// Counts work, so that a few nested loops cannot occupy a host for hours.
    fn spend(&mut self, amount: usize, place: &Place) -> Result<(), TemplateError> {
        let left = self.budget.0.checked_sub(amount.saturating_add(STEP));
        let too_much = || {
            let limit = MAX_TEMPLATE_BYTES >> 20;
            let reason = format!("the template takes too long: the limit is {limit} MiB of text");
            error(place, "", reason)
        };
        self.budget.0 = left.ok_or_else(too_much)?;
        Ok(())
    }

    /// The value for a condition or loop.
    fn tested(&self, found: Found) -> Result<Value, TemplateError> {
        match found {
            Found::Missing { .. } if self.mode != Mode::Strict => Ok(Value::Null),
            Found::Value(_) | Found::Missing { .. } => found.or_error(),
        }
    }

    fn nodes(&mut self, nodes: &[Node], dot: &Value) -> Result<(), TemplateError> {
        let depth = self.variables.len();
        for node in nodes {
            self.node(node, dot)?;
        }
        self.variables.truncate(depth);
        Ok(())
    }

    fn node(&mut self, node: &Node, dot: &Value) -> Result<(), TemplateError> {
        match node {
            Node::Text(text) => {
                self.spend(text.len(), &START)?;
                self.out.push_str(text);
            }
            Node::Action(pipeline) => {
                let value = self.pipeline(pipeline, dot)?.or_error()?;
                if pipeline.variables.is_empty() {
                    self.out.push_str(&show(&value));
                } else {
                    self.set(pipeline, value);
                }
            }
            Node::If {
                condition,
                then,
                otherwise,
            } => {
                let value = self.pipeline(condition, dot)?;
                let value = self.tested(value)?;
                let chosen = if truth(&value) { then } else { otherwise };
                self.block(condition, value, chosen, dot)?;
            }
            Node::With {
                value,
                then,
                otherwise,
            } => {
                let inner = self.pipeline(value, dot)?;
                let inner = self.tested(inner)?;
                if truth(&inner) {
                    self.block(value, inner.clone(), then, &inner)?;
                } else {
                    self.block(value, inner, otherwise, dot)?;
                }
            }
            Node::Range {
                over,
                body,
                otherwise,
            } => self.range(over, body, otherwise, dot)?,
        }
        Ok(())
    }

    /// A block. A variable that its pipeline declares ends with it.
    fn block(
        &mut self,
        pipeline: &Pipeline,
        value: Value,
        body: &[Node],
        dot: &Value,
    ) -> Result<(), TemplateError> {
        let depth = self.variables.len();
        self.set(pipeline, value);
        self.nodes(body, dot)?;
        self.variables.truncate(depth);
        Ok(())
    }

    fn range(
        &mut self,
        over: &Pipeline,
        body: &[Node],
        otherwise: &[Node],
        dot: &Value,
    ) -> Result<(), TemplateError> {
        let value = self.pipeline(over, dot)?;
        let value = self.tested(value)?;
        let items = items(value, over)?;
        if items.is_empty() {
            return self.nodes(otherwise, dot);
        }
        for (key, item) in items {
            self.spend(weight(&item), &over.place)?;
            let depth = self.variables.len();
            match over.variables.as_slice() {
                [] => {}
                [one] => self.variables.push((one.clone(), item.clone())),
                [first, second, ..] => {
                    self.variables.push((first.clone(), key));
                    self.variables.push((second.clone(), item.clone()));
                }
            }
            self.nodes(body, &item)?;
            self.variables.truncate(depth);
        }
        Ok(())
    }

    fn set(&mut self, pipeline: &Pipeline, value: Value) {
        let Some(name) = pipeline.variables.first() else {
            return;
        };
        let known = self
            .variables
            .iter_mut()
            .rev()
            .find(|(known, _)| known == name);
        match known {
            Some((_, slot)) if !pipeline.declares => *slot = value,
            _ => self.variables.push((name.clone(), value)),
        }
    }

    fn pipeline(&mut self, pipeline: &Pipeline, dot: &Value) -> Result<Found, TemplateError> {
        let mut carried: Option<Value> = None;
        for (at, command) in pipeline.commands.iter().enumerate() {
            let found = self.command(command, carried.take(), dot)?;
            if at + 1 == pipeline.commands.len() {
                return Ok(found);
            }
            carried = Some(found.or_error()?);
        }
        Ok(Found::Value(Value::Null))
    }

    fn command(
        &mut self,
        operands: &[Operand],
        carried: Option<Value>,
        dot: &Value,
    ) -> Result<Found, TemplateError> {
        let Some((first, rest)) = operands.split_first() else {
            return Ok(Found::Value(Value::Null));
        };
        if let Base::Function(name) = &first.base {
            return self.function(name, first, rest, carried, dot);
        }
        if rest.is_empty() && carried.is_none() {
            return self.operand(first, dot);
        }
        self.method(first, rest, carried, dot)
    }

    /// `.Label "name"`: the one method of a row that takes an argument.
    fn method(
        &mut self,
        first: &Operand,
        rest: &[Operand],
        carried: Option<Value>,
        dot: &Value,
    ) -> Result<Found, TemplateError> {
        let name = match (rest, carried) {
            ([operand], None) => self.operand(operand, dot)?.or_error()?,
            ([], Some(value)) => value,
            _ => Value::Null,
        };
        let labels = dot.get(LABELS);
        match (first.fields.as_slice(), name, self.mode, labels) {
            ([label], Value::String(name), Mode::Rows, Some(labels)) if label == "Label" => Ok(
                Found::Value(labels.get(&name).cloned().unwrap_or_else(|| "".into())),
            ),
            ([label], Value::String(name), Mode::Headers, _) if label == "Label" => {
                let last = name.rsplit('.').next().unwrap_or_default();
                Ok(Found::Value(last.replace(['-', '_'], " ").into()))
            }
            _ => {
                let shown = path(first);
                let reason = format!(
                    "{} is not a method but has arguments",
                    shown.trim_start_matches('.')
                );
                Err(error(&first.place, &shown, reason))
            }
        }
    }

    fn function(
        &mut self,
        name: &str,
        at: &Operand,
        rest: &[Operand],
        carried: Option<Value>,
        dot: &Value,
    ) -> Result<Found, TemplateError> {
        let lenient = matches!(name, "and" | "or" | "not" | "eq" | "ne" | "len");
        let mut args = Vec::new();
        for operand in rest {
            let found = self.operand(operand, dot)?;
            args.push(if lenient {
                self.tested(found)?
            } else {
                found.or_error()?
            });
        }
        args.extend(carried);
        let own = self.functions.has(name);
        let value = if self.mode == Mode::Headers && own {
            args.into_iter().find(Value::is_string).unwrap_or_default()
        } else {
            let called = if own {
                self.functions.call(name, &args)
            } else {
                functions::call(name, &args)
            };
            let reason = |why| error(&at.place, name, format!("error calling {name}: {why}"));
            called.map_err(reason)?
        };
        self.spend(weight(&value), &at.place)?;
        Ok(Found::Value(value))
    }

    fn operand(&mut self, operand: &Operand, dot: &Value) -> Result<Found, TemplateError> {
        let constant: Value;
        let base = match &operand.base {
            Base::Dot => dot,
            Base::Variable(name) => {
                let known = self.variables.iter().rev().find(|(known, _)| known == name);
                let undefined = || {
                    let reason = "undefined variable".to_owned();
                    error(&operand.place, &format!("${name}"), reason)
                };
                let root = name.is_empty().then_some(self.root);
                known
                    .map(|(_, value)| value)
                    .or(root)
                    .ok_or_else(undefined)?
            }
            Base::Function(name) => return self.function(name, operand, &[], None, dot),
            Base::Text(_)
            | Base::Int(_)
            | Base::Float(_)
            | Base::Bool(_)
            | Base::Nil
            | Base::Nested(_) => {
                constant = self.constant(&operand.base, dot)?;
                &constant
            }
        };
        let found = fields(base, operand);
        if let Found::Value(value) = &found {
            self.spend(weight(value) + self.variables.len(), &operand.place)?;
        }
        Ok(found)
    }

    /// The value of an operand that is written in the template, or computed in parentheses.
    fn constant(&mut self, base: &Base, dot: &Value) -> Result<Value, TemplateError> {
        Ok(match base {
            Base::Text(text) => text.as_str().into(),
            Base::Int(number) => (*number).into(),
            Base::Float(number) => (*number).into(),
            Base::Bool(on) => (*on).into(),
            Base::Nested(pipeline) => self.pipeline(pipeline, dot)?.or_error()?,
            Base::Nil | Base::Dot | Base::Variable(_) | Base::Function(_) => Value::Null,
        })
    }
}

/// Bytes that a copy of the value takes, roughly.
fn weight(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => STEP,
        Value::String(text) => STEP + text.len(),
        Value::Array(items) => STEP + items.iter().map(weight).sum::<usize>(),
        Value::Object(map) => {
            let members = map.iter().map(|(name, value)| name.len() + weight(value));
            STEP + members.sum::<usize>()
        }
    }
}

fn fields(base: &Value, operand: &Operand) -> Found {
    let mut current = base;
    for field in &operand.fields {
        match member(current, field) {
            Some(value) => current = value,
            None => {
                return Found::Missing {
                    field: field.clone(),
                    path: path(operand),
                    place: Place {
                        line: operand.place.line,
                        column: operand.place.column + offset(operand, field),
                    },
                };
            }
        }
    }
    Found::Value(current.clone())
}

/// A field that is there, or that the Engine API left out because it has its zero value.
fn member<'v>(holder: &'v Value, field: &str) -> Option<&'v Value> {
    let object = holder.as_object()?;
    if let Some(value) = object.get(field) {
        return Some(value);
    }
    // Only an object of the Engine API has this member.
    let Value::Object(absent) = object.get(ABSENT)? else {
        return Some(&NULL);
    };
    if let Some(value) = absent.get(field) {
        return Some(value);
    }
    // Go's types spell some names with other capitals than JSON does, as `ID` for `Id`.
    let exported = field.starts_with(|letter: char| letter.is_ascii_uppercase());
    let mut members = object.iter();
    let same = members.find(|(name, _)| name.eq_ignore_ascii_case(field));
    same.filter(|_| exported).map(|(_, value)| value)
}

/// Go counts an error's column at the failing field of a chain.
fn offset(operand: &Operand, failing: &str) -> usize {
    let before: usize = operand
        .fields
        .iter()
        .take_while(|f| *f != failing)
        .map(|f| f.len() + 1)
        .sum();
    before
}

fn path(operand: &Operand) -> String {
    let base = match &operand.base {
        Base::Variable(name) => format!("${name}"),
        Base::Dot if operand.fields.is_empty() => ".".to_owned(),
        Base::Dot
        | Base::Text(_)
        | Base::Int(_)
        | Base::Float(_)
        | Base::Bool(_)
        | Base::Nil
        | Base::Function(_)
        | Base::Nested(_) => String::new(),
    };
    operand
        .fields
        .iter()
        .fold(base, |path, field| format!("{path}.{field}"))
}
