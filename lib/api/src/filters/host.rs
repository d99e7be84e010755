//! Filters of the lists of a host: images and volumes, and of the calls that remove unused objects.

use serde_json::Value;
use swarm_model::{time::Timestamp, types::Labels};

use super::Filters;
use crate::{
    HttpError,
    image::{Image, repository},
    json::parse_timestamp,
    volume::NodeVolume,
};

/// Filters of `/images/json`.
pub const IMAGES: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

/// The image if it matches, with only those of its names that match. `before` and `since` name
/// other images and are compared by the caller, as is `until`.
pub fn image(filters: &Filters, image: &Image) -> Option<Image> {
    let mut shown = image.clone();
    for names in [&mut shown.tags, &mut shown.digests] {
        names.retain(|name| {
            let fits = |it: &str| matches_glob(it, name) || matches_glob(it, repository(name));
            filters.any("reference", fits)
        });
    }
    let is_named = !shown.tags.is_empty() || !shown.digests.is_empty();
    let is_dangling = |value: &str| matches!(value, "true" | "1") == image.tags.is_empty();
    let fits = filters.labels("label", &image.labels)
        && filters.any("reference", |_| is_named)
        && filters.any("dangling", is_dangling);
    fits.then_some(shown)
}

/// Whether the text matches a pattern in which `*` stands for any characters but a slash.
fn matches_glob(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|after| {
            let end = after.find('/').unwrap_or(after.len());
            let mut splits = after[..end].char_indices().map(|(at, _)| at).chain([end]);
            splits.any(|at| matches_glob(rest, &after[at..]))
        }),
    }
}

/// Filters of `/images/search`.
pub const SEARCH: &[&str] = &["is-automated", "is-official", "stars"];

/// Those of a registry's results that match the filters.
pub fn search(filters: &Filters, results: &Value) -> Result<Vec<Value>, HttpError> {
    let mut stars = 0;
    for text in filters.values("stars").into_iter().flatten() {
        let invalid = |_| HttpError::invalid(format!("invalid filter 'stars={text}'"));
        stars = stars.max(text.parse::<u64>().map_err(invalid)?);
    }
    let has = |result: &Value, kind: &str| {
        let is_set = result[kind.replace('-', "_")] == true;
        filters.any(kind, |value| matches!(value, "true" | "1") == is_set)
    };
    let results = results.as_array().into_iter().flatten();
    let results = results.filter(|it| it["star_count"].as_u64().unwrap_or_default() >= stars);
    let results = results.filter(|it| has(it, "is-official") && has(it, "is-automated"));
    Ok(results.cloned().collect())
}

/// Filters of `/volumes`.
pub const VOLUMES: &[&str] = &["dangling", "driver", "label", "name"];

/// Whether a volume matches. `in_use` says whether a container has it.
pub fn volume(filters: &Filters, volume: &NodeVolume, in_use: bool) -> bool {
    filters.any("name", |value| volume.name.contains(value))
        && filters.exact("driver", volume.driver.name())
        && filters.labels("label", &volume.labels)
        && filters.any("dangling", |value| matches!(value, "true" | "1") != in_use)
}

/// Filters of the calls that remove unused objects.
pub const PRUNE: &[&str] = &["all", "dangling", "label", "label!", "until"];

/// Whether an object is old enough and has the labels that a prune call asks for.
pub fn prunable(
    filters: &Filters,
    labels: &Labels,
    created_at: Timestamp,
    now: Timestamp,
) -> Result<bool, HttpError> {
    let excluded = filters.values("label!").is_some() && filters.labels("label!", labels);
    let mut old = true;
    for value in filters.values("until").into_iter().flatten() {
        old &= created_at < time(value, now)?;
    }
    Ok(old && !excluded && filters.labels("label", labels))
}

/// A time, or a duration before now such as `24h`.
pub(crate) fn time(text: &str, now: Timestamp) -> Result<Timestamp, HttpError> {
    let ago = || {
        let span: jiff::SignedDuration = text.parse().ok()?;
        let nanoseconds = u64::try_from(span.as_nanos()).ok()?;
        Some(Timestamp(now.0.saturating_sub(nanoseconds)))
    };
    parse_timestamp(text)
        .or_else(ago)
        .ok_or_else(|| HttpError::invalid(format!("invalid filter 'until={text}'")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filters(text: &str, known: &[&str]) -> Filters {
        Filters::parse(Some(text), known).unwrap()
    }

    #[test]
    fn images_match_filters() {
        let subject = Image {
            tags: vec!["10.0.0.1:5000/team/web:1".to_owned()],
            ..Image::default()
        };
        for (text, expected) in [
            ("{}", true),
            (r#"{"reference":["10.0.0.1:5000/team/web"]}"#, true),
            (r#"{"reference":["10.0.0.1:5000/*/web:1"]}"#, true),
            (r#"{"reference":["*/web:1"]}"#, false),
            (r#"{"dangling":["true"]}"#, false),
            (r#"{"dangling":["false"]}"#, true),
            (r#"{"label":["a"]}"#, false),
        ] {
            assert_eq!(
                image(&filters(text, IMAGES), &subject).is_some(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn the_results_of_a_search_are_filtered() {
        let wanted = json!({"star_count": 5, "is_official": true});
        let results = json!([{"star_count": 5}, wanted, {"star_count": 1, "is_official": true}]);
        let filters = filters(r#"{"stars":["2"],"is-official":["true"]}"#, SEARCH);
        assert_eq!(search(&filters, &results), Ok(vec![wanted]));
    }

    #[test]
    fn only_what_is_old_enough_and_has_the_labels_is_pruned() {
        const HOUR: u64 = 3_600_000_000_000;
        let labels = Labels::from([("keep".to_owned(), "yes".to_owned())]);
        let now = Timestamp(100 * HOUR);
        for (text, expected) in [
            ("{}", Some(true)),
            (r#"{"until":["24h"]}"#, Some(true)),
            (r#"{"until":["1h30m","72h"]}"#, Some(false)),
            (r#"{"until":["yesterday"]}"#, None),
            (r#"{"label":["keep=yes"]}"#, Some(true)),
            (r#"{"label!":["keep"]}"#, Some(false)),
            (r#"{"label!":["other"]}"#, Some(true)),
        ] {
            let found = prunable(&filters(text, PRUNE), &labels, Timestamp(50 * HOUR), now);
            assert_eq!(found.ok(), expected, "{text}");
        }
    }
}
