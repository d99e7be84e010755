//! `--ulimit nofile=1024:2048`: a soft limit, and a hard one that is the same if left out.

use std::num::{IntErrorKind, ParseIntError};

use swarm_model::types::ULIMITS;

use crate::container::spec::Ulimit;

/// Stands for "no limit".
const UNLIMITED: i64 = -1;

/// Reads one flag value.
pub fn parse(text: &str) -> Result<Ulimit, String> {
    let (name, limits) = text
        .split_once('=')
        .ok_or_else(|| format!("invalid ulimit argument: {text}"))?;
    // Docker's client does not offer the limit of the address space, with which few programs start.
    if name == "as" || !ULIMITS.contains(&name) {
        return Err(format!("invalid ulimit type: {name}"));
    }
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    if hard.contains(':') {
        return Err(format!(
            "too many limit value arguments - {limits}, can only have up to two, `soft[:hard]`"
        ));
    }
    let (hard, soft) = (number(hard)?, number(soft)?);
    let order = "ulimit soft limit must be less than or equal to hard limit";
    if hard != UNLIMITED && soft == UNLIMITED {
        return Err(format!("{order}: soft: -1 (unlimited), hard: {hard}"));
    }
    if hard != UNLIMITED && soft > hard {
        return Err(format!("{order}: {soft} > {hard}"));
    }
    Ok(Ulimit {
        name: name.to_owned(),
        hard,
        soft,
    })
}

/// A decimal number, as Go's `ParseInt` reads one with base 10.
fn number(text: &str) -> Result<i64, String> {
    text.parse().map_err(|error: ParseIntError| {
        let overflow = matches!(
            error.kind(),
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow
        );
        let reason = if overflow {
            "value out of range"
        } else {
            "invalid syntax"
        };
        format!("strconv.ParseInt: parsing {text:?}: {reason}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_soft_then_hard() {
        let limits = |text| parse(text).map(|limit| (limit.soft, limit.hard));
        assert_eq!(limits("nofile=1024:2048"), Ok((1024, 2048)));
        assert_eq!(limits("nofile=1024"), Ok((1024, 1024)));
        assert_eq!(limits("core=0:-1"), Ok((0, -1)));
        assert_eq!(limits("core=-1"), Ok((-1, -1)));
    }

    #[test]
    fn wrong_limits_are_refused_with_dockers_messages() {
        for (text, error) in [
            ("nofile", "invalid ulimit argument: nofile"),
            ("files=1", "invalid ulimit type: files"),
            ("as=1", "invalid ulimit type: as"),
            (
                "nofile=x",
                "strconv.ParseInt: parsing \"x\": invalid syntax",
            ),
            (
                "nofile=1:2:3",
                "too many limit value arguments - 1:2:3, can only have up to two, `soft[:hard]`",
            ),
            (
                "nofile=2:1",
                "ulimit soft limit must be less than or equal to hard limit: 2 > 1",
            ),
            (
                "nofile=-1:1",
                "ulimit soft limit must be less than or equal to hard limit: \
                 soft: -1 (unlimited), hard: 1",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err(), error, "{text}");
        }
    }
}
