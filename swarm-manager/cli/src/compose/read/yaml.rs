//! The YAML of a stack file: anchors, merge keys, and the tags `!reset` and `!override` of the
//! Compose specification.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use serde_saphyr::granit_parser::{
    ErrorKind, Event, Parser, ScalarStyle, ScanError, StrInput, Tag,
};

use crate::compose::limits::{self, Size};
use crate::compose::node::{Data, Members, Node, Place, Problem};
use crate::values::input::MIB;

/// How much of a file is parsed again after repairs.
const MAX_REPEATED: usize = MIB;

/// The documents of a file that are not empty. Their size is added to `size`.
pub(super) fn parse(file: &str, text: &str, size: &mut Size) -> Result<Vec<Node>, Problem> {
    let (file, mut text) = (Rc::<str>::from(file), text.to_owned());
    let mut repeated = 0;
    loop {
        let mut builder = Builder {
            events: Parser::new_from_str(&text),
            place: Place {
                file: Rc::clone(&file),
                line: 1,
            },
            anchors: BTreeMap::new(),
            size: *size,
            deepest: 0,
            syntax: None,
        };
        let documents = builder.documents();
        let Some(error) = builder.syntax.take() else {
            *size = builder.size;
            return documents;
        };
        let problem = builder.place.problem(explained(&error));
        drop(builder);
        match repair(&text, &error).filter(|_| repeated < MAX_REPEATED) {
            Some((range, replacement)) => {
                repeated += range.start + text.len() / 16;
                text.replace_range(range, &replacement);
            }
            None => return Err(problem),
        }
    }
}

/// Docker reads some things that YAML forbids: `"a"# comment`, `[cat, -]`, and tabs that indent a
/// line within brackets. The parser has no options for them, so it gets the text again with this
/// replacement.
fn repair(text: &str, error: &ScanError) -> Option<(Range<usize>, String)> {
    let mut lines = text.split_inclusive('\n');
    let earlier = lines.by_ref().take(error.marker().line().saturating_sub(1));
    let start: usize = earlier.map(str::len).sum();
    let line = lines.next()?;
    let (column, letter) = line.char_indices().nth(error.marker().col())?;
    let at = start + column;
    let content = line.trim_start_matches([' ', '\t']);
    let indent = line.len() - content.len();
    let is_in_brackets =
        text[..start].trim_end().ends_with(['[', '{', ',']) || content.starts_with([']', '}']);
    match (error.kind(), letter) {
        (ErrorKind::CommentNotSeparated, '#') => Some((at..at, " ".to_owned())),
        (ErrorKind::PlainScalarStartsWithDashFlowIndicator, '-') => {
            Some((at..at + 1, "'-'".to_owned()))
        }
        (ErrorKind::TabInBlockIndentation, _)
            if is_in_brackets && line[..indent].contains('\t') =>
        {
            Some((start..start + indent, " ".repeat(indent)))
        }
        _ => None,
    }
}

/// Words in the parser's messages, and what they mean to the author of a file.
const ADVICE: &[(&str, &str)] = &[
    ("tab", "a tab cannot indent a line: use spaces"),
    (
        "anchor",
        "an alias (*name) needs an earlier anchor (&name): quote a value that begins with * or &",
    ),
    (
        "escape",
        "a backslash in double quotes begins an escape: double it, or use single quotes",
    ),
    ("trailing content", "text follows a closing quote"),
    ("quote", "a quote is not closed"),
    ("bracket", "brackets or braces do not match"),
    (
        "flow",
        "a comma or closing bracket is missing: within [] and {}, quote values that contain []{},",
    ),
    (
        "comments must",
        "a comment needs a space before its number sign",
    ),
    ("simple key", "a colon is missing after a key"),
    (
        "mapping values",
        "a colon is not expected here: check the indentation, and quote values that contain \": \"",
    ),
    (
        "block",
        "the line does not fit those above it: check its indentation and quotes",
    ),
];

fn explained(error: &ScanError) -> String {
    let parser_message = error.info();
    if parser_message.contains("recursion") {
        return limits::too_deep("the YAML is");
    }
    let advice = ADVICE
        .iter()
        .find(|(word, _)| parser_message.contains(word));
    let advice = advice.map_or("check the indentation and quotes", |(_, advice)| advice);
    let column = error.marker().col() + 1;
    format!("invalid YAML in column {column}: {advice}")
}

/// A value with an anchor, and what an alias of it adds to a document.
struct Anchor {
    node: Node,
    size: Size,
    levels: usize,
}

struct Builder<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// Where the last event begins.
    place: Place,
    anchors: BTreeMap<usize, Anchor>,
    size: Size,
    /// The deepest level in the value that is being built.
    deepest: usize,
    syntax: Option<ScanError>,
}

impl<'a> Builder<'a> {
    fn next(&mut self) -> Result<Event<'a>, Problem> {
        match self.events.next_event() {
            Some(Ok((event, span))) => {
                self.place.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.place.line = error.marker().line();
                self.syntax = Some(error);
                Err(self.place.problem("invalid YAML"))
            }
            None => Err(self.place.problem("is incomplete")),
        }
    }

    fn documents(&mut self) -> Result<Vec<Node>, Problem> {
        let mut documents = Vec::new();
        loop {
            let event = self.next()?;
            if matches!(event, Event::StreamEnd { .. }) {
                return Ok(documents);
            }
            if event.is_node() {
                let document = self.node(&event, 0)?;
                documents.extend(Some(document).filter(|it| !it.is_null()));
            }
        }
    }

    fn count(&mut self, size: Size, depth: usize) -> Result<(), Problem> {
        self.deepest = self.deepest.max(depth);
        if depth > limits::DEPTH {
            return Err(self.place.problem(limits::too_deep("the YAML is")));
        }
        let counted = self.size.add(size.values, size.bytes);
        counted.map_err(|text| self.place.problem(text))
    }

    /// The value that begins with `event`.
    fn node(&mut self, event: &Event<'a>, depth: usize) -> Result<Node, Problem> {
        let place = self.place.clone();
        if let Some(id) = event.alias_id() {
            let anchor = self.anchors.get(&id);
            let anchor = anchor.ok_or_else(|| place.problem("an anchor contains its own alias"))?;
            let node = anchor.node.clone();
            self.count(anchor.size, depth + anchor.levels)?;
            return Ok(node);
        }
        let (before, outer) = (self.size, std::mem::take(&mut self.deepest));
        let bytes = event.scalar().map_or(0, |(text, _)| text.len());
        self.count(Size { values: 1, bytes }, depth)?;
        let data = match event.scalar() {
            Some((text, style)) => scalar(text, style, event.tag()),
            None if matches!(event, Event::SequenceStart { .. }) => self.list(depth + 1)?,
            None => self.mapping(depth + 1)?,
        };
        let node = tagged(place.node(data), event.tag())?;
        if let Some(id) = event.anchor_id() {
            let size = Size {
                values: self.size.values - before.values,
                bytes: self.size.bytes - before.bytes,
            };
            let (node, levels) = (node.clone(), self.deepest - depth);
            self.anchors.insert(id, Anchor { node, size, levels });
        }
        self.deepest = self.deepest.max(outer);
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Data, Problem> {
        let mut items = Vec::new();
        loop {
            let event = self.next()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                return Ok(Data::List(items));
            }
            let item = self.node(&event, depth);
            let item = item.map_err(|problem| problem.within(items.len()))?;
            if item.replaces {
                let text = "!reset and !override are for fields, not for the items of a list";
                return Err(item.problem(text).within(items.len()));
            }
            items.push(item);
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Data, Problem> {
        let (mut members, mut merged) = (Members::new(), Vec::new());
        loop {
            let event = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                return with_merged(members, &merged);
            }
            let key = self.node(&event, depth)?;
            let name = event.scalar().map(|(text, _)| text).or_else(|| key.text());
            let name = name.ok_or_else(|| {
                key.problem("a key must be a string: quote a value that begins with {{")
            })?;
            let value = self.next()?;
            let member = self.node(&value, depth);
            let mut member = member.map_err(|problem| problem.within(name))?;
            if !value.is_alias() {
                member.place = key.place.clone();
            }
            if matches!(&*key.data, Data::Plain(text) if text == "<<") {
                merged.push(member);
            } else if let Some(first) = members.insert(name.to_owned(), member) {
                let text = format!("is already defined on line {}", first.place.line);
                return Err(key.problem(text).within(name));
            }
        }
    }
}

/// Adds what the merge keys name. A mapping's own members win, then the last merge key, then the
/// first mapping in its list.
fn with_merged(mut members: Members, merged: &[Node]) -> Result<Data, Problem> {
    for value in merged.iter().rev() {
        for source in value.one_or_more() {
            let wrong = || source.must_be("a mapping or a list of mappings");
            for (name, member) in source.map().ok_or_else(|| wrong().within("<<"))? {
                if !members.contains_key(name) {
                    members.insert(name.clone(), member.clone());
                }
            }
        }
    }
    Ok(Data::Map(members))
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Data {
    let is_string = tag.is_some_and(|tag| tag.core_suffix() == Some("str"));
    if !matches!(style, ScalarStyle::Plain { .. }) || is_string {
        Data::Scalar(text.into())
    } else if matches!(text, "" | "~" | "null" | "Null" | "NULL") {
        Data::Null
    } else {
        Data::Plain(text.to_owned())
    }
}

fn tagged(mut node: Node, tag: Option<&Tag>) -> Result<Node, Problem> {
    let Some(tag) = tag.filter(|tag| tag.core_suffix().is_none()) else {
        return Ok(node);
    };
    match tag.original().as_str() {
        "!" | "!!timestamp" | "!!merge" => return Ok(node),
        "!override" => {}
        "!reset" => node = node.with(Data::Reset),
        other => {
            let text =
                format!("the tag {other} is not supported: quote a value that begins with !");
            return Err(node.problem(text));
        }
    }
    node.replaces = true;
    Ok(node)
}
