//! The matrix as a graph, in the languages of Graphviz and Mermaid. Vertices are numbered, so that
//! names occur only in quoted labels.

use std::collections::BTreeMap;

use swarm_api::traffic::matrix::{Edge, Matrix, PartyKind};

use super::cells;
use crate::format::{append, escape};

/// The lines of a label.
type Label = Vec<String>;

#[derive(Debug)]
pub(super) struct Graph<'a> {
    /// The vertices of each stack. Those of no stack have the empty name.
    stacks: BTreeMap<&'a str, Vec<Vertex>>,
    arrows: Vec<Arrow>,
    /// What is missing. A picture is passed on without the command's warnings.
    gaps: &'a [String],
}

#[derive(Debug)]
struct Vertex {
    number: usize,
    label: Label,
    is_service: bool,
}

#[derive(Debug)]
struct Arrow {
    from: usize,
    to: usize,
    label: Label,
    colour: Option<&'static str>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(matrix: &'a Matrix, gaps: &'a [String]) -> Self {
        let mut stacks: BTreeMap<&str, Vec<Vertex>> = BTreeMap::new();
        let mut numbers = BTreeMap::new();
        for (number, party) in matrix.parties.iter().enumerate() {
            numbers.insert(&party.key, number);
            stacks.entry(&party.stack).or_default().push(Vertex {
                number,
                label: vec![cells::name(&party.key).to_owned()],
                is_service: party.kind == PartyKind::Service,
            });
        }
        let arrow = |edge: &Edge| {
            Some(Arrow {
                from: *numbers.get(&edge.source)?,
                to: *numbers.get(&edge.destination)?,
                label: label(edge),
                colour: colour(edge),
            })
        };
        let arrows = matrix.edges.iter().filter_map(arrow).collect();
        Self {
            stacks,
            arrows,
            gaps,
        }
    }

    pub(super) fn dot(&self) -> String {
        let mut out = String::from("digraph swarm {\n  rankdir=LR\n");
        let mut line = |text: String| append(&mut out, format_args!("  {text}\n"));
        for (at, (stack, vertices)) in self.stacks.iter().enumerate() {
            let indent = if stack.is_empty() { "" } else { "  " };
            if !stack.is_empty() {
                line(format!("subgraph cluster_{at} {{"));
                line(format!("  label={}", dot_label(&[stack])));
            }
            for vertex in vertices {
                let shape = if vertex.is_service { "box" } else { "ellipse" };
                let (number, label) = (vertex.number, dot_label(&vertex.label));
                line(format!("{indent}n{number} [label={label}, shape={shape}]"));
            }
            if !stack.is_empty() {
                line("}".to_owned());
            }
        }
        for arrow in &self.arrows {
            let (from, to, label) = (arrow.from, arrow.to, dot_label(&arrow.label));
            let style = arrow.colour.map(|it| format!(", color={it}, style=dashed"));
            let style = style.unwrap_or_default();
            line(format!("n{from} -> n{to} [label={label}{style}]"));
        }
        if !self.gaps.is_empty() {
            line(format!("label={}", dot_label(self.gaps)));
        }
        out + "}\n"
    }

    pub(super) fn mermaid(&self) -> String {
        let mut out = String::from("flowchart LR\n");
        let mut line = |text: String| append(&mut out, format_args!("  {text}\n"));
        for (at, (stack, vertices)) in self.stacks.iter().enumerate() {
            let indent = if stack.is_empty() { "" } else { "  " };
            if !stack.is_empty() {
                line(format!("subgraph stack{at} [{}]", mermaid_label(&[stack])));
            }
            for vertex in vertices {
                let (number, label) = (vertex.number, mermaid_label(&vertex.label));
                line(if vertex.is_service {
                    format!("{indent}n{number}[{label}]")
                } else {
                    format!("{indent}n{number}([{label}])")
                });
            }
            if !stack.is_empty() {
                line("end".to_owned());
            }
        }
        for (at, arrow) in self.arrows.iter().enumerate() {
            let (from, to, label) = (arrow.from, arrow.to, mermaid_label(&arrow.label));
            if let Some(colour) = arrow.colour {
                line(format!("n{from} -.->|{label}| n{to}"));
                line(format!("linkStyle {at} stroke:{colour}"));
            } else {
                line(format!("n{from} -->|{label}| n{to}"));
            }
        }
        // A vertex each: in one with several lines, Mermaid 11 decodes the entity codes too early.
        for (at, gap) in self.gaps.iter().enumerate() {
            line(format!("gap{at}>{}]", mermaid_label(&[gap])));
        }
        out
    }
}

fn label(edge: &Edge) -> Label {
    let mut lines = vec![cells::ports(edge)];
    let bytes = edge.sent_bytes.saturating_add(edge.received_bytes);
    if bytes > 0 {
        let (connections, size) = (edge.connections, cells::size(bytes));
        let plural = if connections == 1 { "" } else { "s" };
        lines.push(format!("{connections} connection{plural}, {size}"));
    }
    lines.extend(cells::drops(edge));
    lines.extend(cells::objections(edge).map(cells::verdict));
    lines
}

/// Red for drops, and orange for what only an audit lets pass.
fn colour(edge: &Edge) -> Option<&'static str> {
    if edge.dropped > 0 {
        Some("red")
    } else {
        cells::objections(edge).next().map(|_| "orange")
    }
}

/// Graphviz expands `\N` and its like in a label, and HTML's entities.
fn dot_label(lines: &[impl AsRef<str>]) -> String {
    let lines = lines.iter().map(|line| {
        escape::line(line.as_ref())
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('&', "&amp;")
    });
    format!("\"{}\"", lines.collect::<Vec<_>>().join("\\n"))
}

/// Mermaid reads a label as Markdown with HTML, and finds directives, icons and formulas even
/// within quotes. So all punctuation becomes an entity code, except what is inert within a word.
fn mermaid_label(lines: &[impl AsRef<str>]) -> String {
    let lines = lines.iter().map(|line| {
        let letters: Vec<char> = escape::line(line.as_ref()).chars().collect();
        let is_letter = |at: usize| letters.get(at).is_some_and(|it| it.is_alphanumeric());
        let mut out = String::new();
        for (at, &letter) in letters.iter().enumerate() {
            let is_in_word = at > 0 && is_letter(at - 1) && is_letter(at + 1);
            match letter {
                '_' | '-' | '.' | '/' | '=' if is_in_word => out.push(letter),
                ' ' | ',' if at > 0 => out.push(letter),
                _ if letter.is_alphanumeric() => out.push(letter),
                _ => append(&mut out, format_args!("#{};", u32::from(letter))),
            }
        }
        // These would begin a statement and a link.
        out.replace("direction ", "direction#32;")
            .replace("www.", "www#46;")
    });
    format!("\"{}\"", lines.collect::<Vec<_>>().join("<br>"))
}
