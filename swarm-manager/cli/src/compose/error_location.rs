//! Finds the field that causes an error. The managers' checks know no files, so fields are removed
//! for as long as the error stays the same, and what remains is its cause.

use super::node::{Data, Node, Problem};

/// With more members than this, the search ends at their list or mapping.
const MAX_MEMBERS: usize = 100;

/// The result of `convert`, or its error at the innermost field that causes it.
pub(super) fn located<T>(
    node: &Node,
    convert: impl Fn(&Node) -> Result<T, String>,
) -> Result<T, Problem> {
    convert(node).map_err(|text| {
        let fails = |reduced: &Node| convert(reduced).is_err_and(|other| other == text);
        narrow(node, &text, &fails)
    })
}

fn narrow(node: &Node, text: &str, fails: &dyn Fn(&Node) -> bool) -> Problem {
    let items = node.list().into_iter().flatten().enumerate();
    let items = items.map(|(index, item)| (index.to_string(), item.clone()));
    let mut kept: Vec<_> = items
        .chain(node.map().cloned().unwrap_or_default())
        .collect();
    if kept.len() > MAX_MEMBERS {
        return node.problem(text);
    }
    let rebuilt = |members: Vec<(String, Node)>| match node.list() {
        Some(_) => node.with(Data::List(members.into_iter().map(|it| it.1).collect())),
        None => node.with(Data::Map(members.into_iter().collect())),
    };
    for at in (0..kept.len()).rev() {
        let mut rest = kept.clone();
        rest.remove(at);
        if fails(&rebuilt(rest.clone())) {
            kept = rest;
        }
    }
    match kept.as_slice() {
        [(name, only)] => {
            let fails = |inner: &Node| fails(&rebuilt(vec![(name.clone(), inner.clone())]));
            narrow(only, text, &fails).within(name)
        }
        // Of members that conflict, the last is the one that was added. The fields of a list's item
        // belong together.
        [.., (name, last)]
            if last.list().is_some() || last.map().is_some() || node.list().is_some() =>
        {
            last.problem(text).within(name)
        }
        _ => node.problem(text),
    }
}
