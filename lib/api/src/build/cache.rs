//! The build cache: its records in `/system/df`, and `/build/prune`.

use std::{collections::BTreeMap, time::Duration};

use swarm_derive::docker;
use swarm_model::time::Timestamp;

use crate::{
    HttpError,
    filters::{self, Filters},
    logs::flag,
};

/// The filters that name a field of a record.
const FIELDS: [&str; 7] = [
    "id",
    "parent",
    "type",
    "description",
    "inuse",
    "shared",
    "private",
];

/// A record of the build cache.
#[docker]
pub struct CacheRecord {
    /// Its identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// The records on which it is based.
    #[omitempty]
    pub parents: Vec<String>,
    /// What it holds: `regular`, `source.local`, `exec.cachemount`, ...
    #[serde(rename = "Type")]
    pub kind: String,
    /// The step that has made it.
    pub description: String,
    /// Whether a build uses it now.
    pub in_use: bool,
    /// Whether an image has the same layer.
    pub shared: bool,
    /// Its size in bytes.
    pub size: i64,
    /// When it was made, in RFC 3339.
    pub created_at: String,
    /// When a build last used it, in RFC 3339.
    pub last_used_at: Option<String>,
    /// How often builds have used it.
    pub usage_count: i64,
}

/// The response to `/build/prune`.
#[docker]
pub struct BuildPruned {
    /// The identifiers of the removed records. `null` for none.
    pub caches_deleted: Option<Vec<String>>,
    /// Their size in bytes.
    pub space_reclaimed: u64,
}

/// Which records `/build/prune` removes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CachePrune {
    /// Also internal records, frontends, and those that images share.
    pub all: bool,
    /// Only those that no build has used for so long.
    pub unused_for: Duration,
    /// Only those that match, in containerd's syntax of filters. May be empty.
    pub filter: String,
    /// Bytes of cache that stay in any case.
    pub reserved_space: i64,
    /// Removes until the cache is at most so large; 0 for no such goal.
    pub max_used_space: i64,
    /// Removes until the disk has so many free bytes; 0 for no such goal.
    pub min_free_space: i64,
}

impl CachePrune {
    /// Reads the query. `None` if no record can match: records have no labels, but `system prune`
    /// passes its label filters on.
    pub fn parse(
        query: &BTreeMap<String, String>,
        now: Timestamp,
    ) -> Result<Option<Self>, HttpError> {
        let known = [&FIELDS[..], &["until", "unused-for", "label", "label!"]].concat();
        let filters = Filters::parse_unchecked(query.get("filters").map(String::as_str), &known)?;
        let bytes = |name: &str| match query.get(name).map_or("", String::as_str) {
            "" => Ok(0),
            text => {
                let size = text.parse::<i64>().ok().filter(|size| *size >= 0);
                size.ok_or_else(|| HttpError::invalid_value(name, text))
            }
        };
        let until = single(&filters, &["until", "unused-for"])?;
        let until = until.map(|text| filters::time(text, now)).transpose()?;
        let prune = Self {
            all: flag(query, "all"),
            unused_for: now.since(until.unwrap_or(now)),
            filter: field_filter(&filters)?,
            reserved_space: bytes("reserved-space")?.max(bytes("keep-storage")?),
            max_used_space: bytes("max-used-space")?,
            min_free_space: bytes("min-free-space")?,
        };
        Ok(filters.values("label").is_none().then_some(prune))
    }
}

/// The one value of a filter that has these names.
fn single<'a>(filters: &'a Filters, names: &[&str]) -> Result<Option<&'a str>, HttpError> {
    let values = names.iter().filter_map(|name| filters.values(name));
    let values: Vec<&str> = values.flatten().collect();
    if values.len() > 1 {
        let text = format!("the filter {} takes only one value", names.join(" or "));
        return Err(HttpError::invalid(text));
    }
    Ok(values.first().copied())
}

fn field_filter(filters: &Filters) -> Result<String, HttpError> {
    let mut conditions = Vec::new();
    for field in FIELDS {
        match (field, single(filters, &[field])?) {
            ("inuse" | "shared" | "private", Some("" | "true")) => conditions.push(field.into()),
            ("inuse" | "shared" | "private", Some(value)) => {
                let text = format!("invalid filter '{field}={value}': it can only be true");
                return Err(HttpError::invalid(text));
            }
            ("id", Some(value)) => conditions.push(format!("id~={value:?}")),
            (_, Some(value)) => conditions.push(format!("{field}=={value:?}")),
            (_, None) => {}
        }
    }
    Ok(conditions.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(filters: &str) -> Result<Option<CachePrune>, HttpError> {
        let query = [("filters", filters), ("keep-storage", "5"), ("all", "1")];
        let query = query.map(|(name, value)| (name.to_owned(), value.to_owned()));
        CachePrune::parse(
            &query.into(),
            Timestamp::default() + Duration::from_hours(9),
        )
    }

    #[test]
    fn filters_become_an_age_and_conditions() {
        let filters = r#"{"until":["2h"],"type":["regular"],"id":["a,b"],"shared":["true"]}"#;
        let expected = CachePrune {
            all: true,
            unused_for: Duration::from_hours(2),
            filter: r#"id~="a,b",type=="regular",shared"#.to_owned(),
            reserved_space: 5,
            ..CachePrune::default()
        };
        assert_eq!(parse(filters).unwrap(), Some(expected));
        assert_eq!(parse(r#"{"label":["a=b"]}"#).unwrap(), None);
        for wrong in [
            r#"{"until":["1h"],"unused-for":["2h"]}"#,
            r#"{"until":["soon"]}"#,
            r#"{"shared":["false"]}"#,
            r#"{"mutable":["true"]}"#,
        ] {
            assert_eq!(parse(wrong).unwrap_err().status(), 400, "{wrong}");
        }
    }
}
