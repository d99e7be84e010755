//! The types of scalars. A string stays as it is typed; numbers and booleans are parsed only where
//! a field needs one.

use serde_json::Value;

use crate::compose::node::{Data, Node, Problem};
use crate::values::{cpus, duration, publish};

#[derive(Debug, Clone, Copy)]
pub(in crate::compose) enum Scalar {
    Text,
    Bool,
    /// A whole number that is not negative.
    Count,
    Integer,
    /// Permission bits.
    Mode,
    Ratio,
    Duration,
    Bytes,
    /// A size that stays a string.
    Memory,
    Cpus,
    /// A port number or a range of them.
    Port,
    /// One of these words.
    Word(&'static [&'static str]),
}

impl Scalar {
    pub(super) fn expected(self) -> String {
        let text = match self {
            Self::Text => "a string",
            Self::Bool => "true or false",
            Self::Count => "a whole number of 0 or more",
            Self::Integer => "a whole number",
            Self::Mode => "an octal mode such as 0440",
            Self::Ratio => "a number from 0 to 1",
            Self::Duration => "a duration such as 30s or 1m30s",
            Self::Bytes | Self::Memory => "a size such as 512m or 2g",
            Self::Cpus => "a number of CPUs such as 0.5",
            Self::Port => "a port or a range of ports up to 65535",
            Self::Word(words) => return format!("one of {}", words.join(", ")),
        };
        text.to_owned()
    }

    /// The value in the form that Docker's client reads too.
    pub(in crate::compose) fn read(self, node: &Node) -> Result<Node, Problem> {
        let is_plain = matches!(*node.data, Data::Plain(_));
        let value = node.text().and_then(|text| self.parse(text, is_plain));
        let value = value.ok_or_else(|| node.must_be(&self.expected()))?;
        Ok(node.with(Data::Scalar(value)))
    }

    fn parse(self, text: &str, is_plain: bool) -> Option<Value> {
        let integer = || integer(text, is_plain);
        Some(match self {
            Self::Text => text.into(),
            Self::Bool => swarm_go::value::boolean(text)?.into(),
            Self::Count => integer().filter(|number| *number >= 0)?.into(),
            Self::Integer => integer()?.into(),
            Self::Mode if is_plain => u32::try_from(integer()?).ok()?.into(),
            Self::Mode => u32::from_str_radix(text.trim_start_matches("0o"), 8)
                .ok()?
                .into(),
            Self::Ratio => {
                let ratio = text.parse::<f64>().ok();
                ratio.filter(|ratio| (0.0..=1.0).contains(ratio))?.into()
            }
            Self::Duration => duration::parse(text).ok().map(|_| text)?.into(),
            Self::Bytes => swarm_go::byte_size::parse(text).ok()?.into(),
            Self::Memory => swarm_go::byte_size::parse(text).ok().map(|_| text)?.into(),
            Self::Cpus if text.is_empty() => "0".into(),
            Self::Cpus if cpus::parse(text).is_ok_and(|cpus| cpus >= 0) => text.into(),
            Self::Cpus => {
                let decimal = format!("{:.9}", text.parse::<f64>().ok()?);
                cpus::parse(&decimal).ok().filter(|cpus| *cpus > 0)?;
                decimal.into()
            }
            Self::Port if text.is_empty() => 0.into(),
            Self::Port => match publish::range(text)? {
                (first, last) if first == last => first.into(),
                (first, last) => format!("{first}-{last}").into(),
            },
            Self::Word(words) => {
                let word = text.to_lowercase().replace('_', "-");
                let mut known = words.iter().copied().chain([""]);
                known.find(|it| it.replace('_', "-") == word)?.into()
            }
        })
    }
}

/// Without quotes, a number can have YAML's forms: `0440` and `0o440` are octal, and `1_000`,
/// `0x10` and `2.0` are whole.
fn integer(text: &str, is_plain: bool) -> Option<i64> {
    if !is_plain {
        return text.parse().ok();
    }
    let digits = text.replace('_', "");
    let bases = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let based = bases
        .iter()
        .find_map(|(prefix, base)| i64::from_str_radix(digits.strip_prefix(prefix)?, *base).ok());
    let whole = || digits.parse::<f64>().ok()?.to_string().parse().ok();
    based.or_else(|| digits.parse().ok()).or_else(whole)
}
