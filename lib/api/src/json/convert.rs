//! The rules for converting core values to fields of Docker's JSON and back. The two types
//! determine the rule. The last parameter of [`ToJson`] and [`FromJson`] names it, so that the
//! compiler can tell the implementations apart. It is always inferred. `#[docker]`
//! ([`swarm_derive`]) generates the calls for whole structs.

use core::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::RangeBounds,
    time::Duration,
};
use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use swarm_model::{
    id::{ClusterId, FileId, NetworkId, NodeId, ServiceId, TaskId},
    time::Timestamp,
    types::{ConditionKind, FileData, Subnet},
};

use crate::{
    HttpError,
    json::{enum_names::EnumName, rfc3339},
};

/// A core value that is shown as `J` in Docker's JSON.
pub(crate) trait ToJson<J, Rule> {
    fn to_json(&self) -> J;
}

/// A core value that can be set from `J` in Docker's JSON.
pub(crate) trait FromJson<J, Rule> {
    fn set_from_json(&mut self, json: J) -> Result<(), HttpError>;
}

/// Converts a core value to JSON.
pub(crate) fn to_json<T: ToJson<J, Rule>, J, Rule>(core: &T) -> J {
    core.to_json()
}

/// Sets a core value from JSON.
pub(crate) fn set_from_json<T: FromJson<J, Rule>, J, Rule>(
    core: &mut T,
    json: J,
) -> Result<(), HttpError> {
    core.set_from_json(json)
}

/// Refuses a number outside of its range. `{}` in the reason stands for the number. An omitted
/// number is always accepted.
pub(crate) fn check(
    number: impl Into<Option<i64>>,
    range: impl RangeBounds<i64>,
    reason: &str,
) -> Result<(), HttpError> {
    match number.into() {
        Some(number) if !range.contains(&number) => {
            let reason = reason.replace("{}", &number.to_string());
            Err(HttpError::invalid_argument(reason))
        }
        Some(_) | None => Ok(()),
    }
}

/// The rule for structs with `#[docker]`.
pub(crate) enum Struct {}

/// The rule for equal types.
pub(crate) enum Same {}

macro_rules! same {
    ($($type:ty),+) => {$(
        impl ToJson<Self, Same> for $type {
            fn to_json(&self) -> Self {
                self.clone()
            }
        }

        impl FromJson<Self, Same> for $type {
            fn set_from_json(&mut self, json: Self) -> Result<(), HttpError> {
                *self = json;
                Ok(())
            }
        }
    )+};
}

same!(bool, u8, u16, u32, u64, i32, i64, String, BTreeMap<String, String>);

/// The rule for enums: Docker's name for the variant.
pub(crate) enum Named {}

impl<T: EnumName> ToJson<String, Named> for T {
    fn to_json(&self) -> String {
        self.api_name().to_owned()
    }
}

impl<T: EnumName> FromJson<String, Named> for T {
    fn set_from_json(&mut self, json: String) -> Result<(), HttpError> {
        *self = T::from_api_name(&json)?;
        Ok(())
    }
}

/// The rule for identifiers and addresses: their text form.
pub(crate) enum Text {}

macro_rules! text {
    ($($type:ty),+) => {$(
        impl ToJson<String, Text> for $type {
            fn to_json(&self) -> String {
                self.to_string()
            }
        }

        impl FromJson<String, Text> for $type {
            fn set_from_json(&mut self, json: String) -> Result<(), HttpError> {
                let invalid = |_| HttpError::invalid_value(stringify!($type), &json);
                *self = json.parse().map_err(invalid)?;
                Ok(())
            }
        }
    )+};
}

text!(
    ClusterId, NetworkId, NodeId, ServiceId, TaskId, IpAddr, Ipv4Addr, SocketAddr, Subnet
);

impl ToJson<String, Text> for ConditionKind {
    fn to_json(&self) -> String {
        self.to_string()
    }
}

impl ToJson<String, Text> for FileId {
    fn to_json(&self) -> String {
        self.to_string()
    }
}

/// No secret or config has an identifier of another form.
impl FromJson<String, Text> for FileId {
    fn set_from_json(&mut self, json: String) -> Result<(), HttpError> {
        let missing =
            |_| HttpError::invalid_argument(format!("secret or config not found: {json}"));
        *self = json.parse().map_err(missing)?;
        Ok(())
    }
}

/// The rule for times: RFC 3339.
pub(crate) enum Time {}

impl ToJson<String, Time> for Timestamp {
    fn to_json(&self) -> String {
        rfc3339(*self)
    }
}

/// The rule for durations: nanoseconds.
pub(crate) enum Nanoseconds {}

impl ToJson<i64, Nanoseconds> for Duration {
    fn to_json(&self) -> i64 {
        i64::try_from(self.as_nanos()).unwrap_or(i64::MAX)
    }
}

impl FromJson<i64, Nanoseconds> for Duration {
    fn set_from_json(&mut self, json: i64) -> Result<(), HttpError> {
        let negative = |_| HttpError::invalid_argument("a duration cannot be negative");
        *self = Self::from_nanos(u64::try_from(json).map_err(negative)?);
        Ok(())
    }
}

/// The rule for port numbers. Go stores them in 32 bits.
pub(crate) enum Port {}

impl ToJson<u32, Port> for u16 {
    fn to_json(&self) -> u32 {
        (*self).into()
    }
}

impl FromJson<u32, Port> for u16 {
    fn set_from_json(&mut self, json: u32) -> Result<(), HttpError> {
        let invalid = |_| HttpError::invalid_argument(format!("EndpointSpec: invalid port {json}"));
        *self = json.try_into().map_err(invalid)?;
        Ok(())
    }
}

/// The rule for bytes: base64.
pub(crate) enum Base64 {}

impl ToJson<String, Base64> for Vec<u8> {
    fn to_json(&self) -> String {
        STANDARD.encode(self)
    }
}

impl ToJson<String, Base64> for FileData {
    fn to_json(&self) -> String {
        STANDARD.encode(self.bytes())
    }
}

impl FromJson<String, Base64> for FileData {
    fn set_from_json(&mut self, json: String) -> Result<(), HttpError> {
        // The decoder's own text quotes a part of the content.
        let bytes = STANDARD.decode(json);
        let bytes = bytes.map_err(|_| HttpError::invalid_json("illegal base64 data"))?;
        *self = bytes.into();
        Ok(())
    }
}

/// The rule for ratios: millionths in core, a fraction in JSON.
pub(crate) enum Ratio {}

/// Millionths per one.
const PPM: f64 = 1_000_000.0;

impl ToJson<f64, Ratio> for u32 {
    fn to_json(&self) -> f64 {
        f64::from(*self) / PPM
    }
}

impl FromJson<f64, Ratio> for u32 {
    fn set_from_json(&mut self, json: f64) -> Result<(), HttpError> {
        if !(0.0..=1.0).contains(&json) {
            return Err(HttpError::invalid_argument(
                "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
            ));
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the value is between 0 and a million, see above"
        )]
        let millionths = (json * PPM).round() as Self;
        *self = millionths;
        Ok(())
    }
}

/// The rule for a value that may be missing in JSON but not in core. If it is missing, the core
/// value does not change.
pub(crate) enum LeftOut {}

impl<T: ToJson<J, Rule>, J, Rule> ToJson<Option<J>, (LeftOut, Rule)> for T {
    fn to_json(&self) -> Option<J> {
        Some(self.to_json())
    }
}

impl<T: FromJson<J, Rule>, J, Rule> FromJson<Option<J>, (LeftOut, Rule)> for T {
    fn set_from_json(&mut self, json: Option<J>) -> Result<(), HttpError> {
        json.map_or(Ok(()), |json| self.set_from_json(json))
    }
}

/// The rule for a value that can be absent in both types.
pub(crate) enum Optional {}

impl<T: ToJson<J, Rule>, J, Rule> ToJson<Option<J>, (Optional, Rule)> for Option<T> {
    fn to_json(&self) -> Option<J> {
        self.as_ref().map(T::to_json)
    }
}

impl<T: FromJson<J, Rule> + Default, J, Rule> FromJson<Option<J>, (Optional, Rule)> for Option<T> {
    fn set_from_json(&mut self, json: Option<J>) -> Result<(), HttpError> {
        *self = json.map(new).transpose()?;
        Ok(())
    }
}

/// Replaces a zero value by `None`.
pub(crate) fn unless_empty<J: Default + PartialEq>(json: Option<J>) -> Option<J> {
    json.filter(|json| *json != J::default())
}

/// The rule for lists.
pub(crate) enum List {}

impl<T: ToJson<J, Rule>, J, Rule> ToJson<Vec<J>, (List, Rule)> for Vec<T> {
    fn to_json(&self) -> Vec<J> {
        self.iter().map(T::to_json).collect()
    }
}

impl<T: FromJson<J, Rule> + Default, J, Rule> FromJson<Vec<J>, (List, Rule)> for Vec<T> {
    fn set_from_json(&mut self, json: Vec<J>) -> Result<(), HttpError> {
        *self = json.into_iter().map(new).collect::<Result<_, _>>()?;
        Ok(())
    }
}

/// Makes a core value from JSON.
pub(crate) fn new<T: FromJson<J, Rule> + Default, J, Rule>(json: J) -> Result<T, HttpError> {
    let mut core = T::default();
    core.set_from_json(json)?;
    Ok(core)
}
