//! The names of the members in which two values differ, without the values.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::is_empty;

/// Objects whose keys are the user's own texts.
const MAPS: [&str; 4] = ["Labels", "Options", "DriverOpts", "Sysctls"];

/// Paths such as `TaskTemplate.ContainerSpec.Image`. They end at a list or a map.
pub fn changed_members<T: Serialize>(before: &T, after: &T) -> Vec<String> {
    let [before, after] = [before, after].map(|it| serde_json::to_value(it).unwrap_or_default());
    let mut paths = Vec::new();
    compare(&before, &after, &mut Vec::new(), &mut paths);
    paths
}

fn compare<'a>(
    before: &'a Value,
    after: &'a Value,
    at: &mut Vec<&'a str>,
    paths: &mut Vec<String>,
) {
    let is_map = at.last().is_some_and(|name| MAPS.contains(name));
    if before == after || !is_map && is_empty(before) && is_empty(after) {
        return;
    }
    let objects = [before, after].into_iter().filter_map(Value::as_object);
    let names: BTreeSet<&String> = objects.flat_map(|members| members.keys()).collect();
    if is_map || names.is_empty() {
        paths.push(at.join("."));
        return;
    }
    for name in names {
        at.push(name);
        compare(&before[name], &after[name], at, paths);
        at.pop();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changed_members_are_named_down_to_lists_and_maps() {
        let before = json!({"A": {"Env": ["x"], "Same": 1, "Empty": {}}, "Labels": {}});
        let after = json!({"A": {"Env": ["y"], "Same": 1}, "Labels": {"k": ""}, "New": {"B": 2}});
        assert_eq!(
            changed_members(&before, &after),
            ["A.Env", "Labels", "New.B"]
        );
    }
}
