//! Checks a value against its shape in the schema, and gives it the long form.

use swarm_model::spelling::distance;

use crate::compose::limits::Size;
use crate::compose::node::{Data, Members, Node, Problem};
use crate::compose::schema::Shape;

#[derive(Debug, Default)]
pub(super) struct Shaper {
    /// Whether variables have not been replaced. What contains one cannot be checked then.
    pub(super) has_variables: bool,
    pub(super) notes: Vec<String>,
    pub(super) size: Size,
}

impl Shaper {
    pub(super) fn read(&mut self, node: &Node, shape: &Shape) -> Result<Node, Problem> {
        let is_variable = self.has_variables && node.text().is_some_and(|it| it.contains('$'));
        if node.is_reset() || is_variable {
            return Ok(node.clone());
        }
        match shape {
            Shape::Any | Shape::Refused(_) => Ok(node.clone()),
            Shape::Scalar(scalar) => scalar.read(node),
            Shape::Required(shape) | Shape::Ignored(shape, _) | Shape::Meaningless(shape) => {
                self.read(node, shape)
            }
            Shape::Short(expected, expand, shape) => {
                let long = expand(node, &mut self.notes)?;
                if !fits(&long, shape) {
                    return Err(node.must_be(expected));
                }
                self.read(&long, shape)
            }
            Shape::List(_) if !fits(node, shape) => Err(node.must_be("a list")),
            _ if !fits(node, shape) => Err(node.must_be("a mapping")),
            Shape::List(shape) => node.try_map(|item| self.counted(item, shape)),
            Shape::Named(shape) => node.try_map(|member| self.named(member, shape)),
            Shape::Fields(fields) => self.fields(node, fields),
        }
    }

    fn counted(&mut self, node: &Node, shape: &Shape) -> Result<Node, Problem> {
        self.size.add(1, 0).map_err(|text| node.problem(text))?;
        self.read(node, shape)
    }

    /// A name alone is a variable or option without a value, or an object without settings.
    pub(super) fn named(&mut self, member: &Node, shape: &Shape) -> Result<Node, Problem> {
        let is_object = matches!(
            shape,
            Shape::Fields(_) | Shape::Short(_, _, Shape::Fields(_))
        );
        if member.is_null() && is_object {
            self.counted(&member.mapping([]), shape)
        } else if member.is_null() && matches!(shape, Shape::Scalar(_)) {
            Ok(member.clone())
        } else {
            self.counted(member, shape)
        }
    }

    fn fields(&mut self, node: &Node, fields: &[(&str, Shape)]) -> Result<Node, Problem> {
        let mut kept = Members::new();
        for (name, member) in node.map().into_iter().flatten() {
            let read = match fields.iter().find(|(known, _)| known == name) {
                None if name.starts_with("x-") => Ok(member.clone()),
                None => Err(member.problem(unknown(name, fields))),
                Some(_) if member.is_null() && member.replaces => Ok(member.with(Data::Reset)),
                Some(_) if member.is_null() => continue,
                Some((_, shape)) => self.counted(member, shape),
            };
            kept.insert(name.clone(), read.map_err(|it| it.within(name))?);
        }
        for (name, shape) in fields {
            if matches!(shape, Shape::Required(_)) && kept.get(*name).is_none_or(Node::is_reset) {
                return Err(node.problem("is required").within(name));
            }
        }
        Ok(node.with(Data::Map(kept)))
    }
}

/// Whether a value is a list or mapping where the shape is one.
fn fits(node: &Node, shape: &Shape) -> bool {
    if matches!(shape, Shape::List(_)) {
        return node.list().is_some();
    }
    !matches!(shape, Shape::Named(_) | Shape::Fields(_)) || node.map().is_some()
}

fn unknown(name: &str, fields: &[(&str, Shape)]) -> String {
    let name = name.to_lowercase();
    let known = fields.iter().map(|(known, _)| *known);
    let near = known.filter(|known| known.len().abs_diff(name.len()) <= 2);
    match near.map(|known| (distance(known, &name), known)).min() {
        Some((0..=2, known)) => format!("is an unknown field: did you mean {known}?"),
        Some(_) | None => "is an unknown field".to_owned(),
    }
}
