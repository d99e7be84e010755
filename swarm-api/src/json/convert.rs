//! The rules for converting core values to fields of Docker's JSON and back. The two types determine the rule. The last
//! parameter of [`Show`] and [`Take`] names it, so that the compiler can tell the implementations apart. It is always inferred.
//! `#[docker]` ([`swarm_derive`]) generates the calls for whole structs.

use core::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::RangeBounds,
    time::Duration,
};
use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use swarm_core::{
    id::{ClusterId, FileId, NetworkId, NodeId, ServiceId, TaskId},
    model::{FileData, Subnet},
    time::Timestamp,
};

use crate::{
    Refusal,
    json::{enum_names::Word, rfc3339},
};

/// A core value that is shown as `J` in Docker's JSON.
pub(crate) trait Show<J, Rule> {
    fn show(&self) -> J;
}

/// A core value that can be set from `J` in Docker's JSON.
pub(crate) trait Take<J, Rule> {
    fn take(&mut self, json: J) -> Result<(), Refusal>;
}

/// Converts a core value to JSON.
pub(crate) fn show<T: Show<J, Rule>, J, Rule>(core: &T) -> J {
    core.show()
}

/// Sets a core value from JSON.
pub(crate) fn take<T: Take<J, Rule>, J, Rule>(core: &mut T, json: J) -> Result<(), Refusal> {
    core.take(json)
}

/// Refuses a number outside of its range. `{}` in the reason stands for the number. An omitted number is always accepted.
pub(crate) fn check(
    number: impl Into<Option<i64>>,
    range: impl RangeBounds<i64>,
    reason: &str,
) -> Result<(), Refusal> {
    match number.into() {
        Some(number) if !range.contains(&number) => {
            let reason = reason.replace("{}", &number.to_string());
            Err(Refusal::invalid_argument(reason))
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
        impl Show<Self, Same> for $type {
            fn show(&self) -> Self {
                self.clone()
            }
        }

        impl Take<Self, Same> for $type {
            fn take(&mut self, json: Self) -> Result<(), Refusal> {
                *self = json;
                Ok(())
            }
        }
    )+};
}

same!(bool, u8, u16, u32, u64, i32, i64, String, BTreeMap<String, String>);

/// The rule for enums: Docker's word for the variant.
pub(crate) enum Named {}

impl<T: Word> Show<String, Named> for T {
    fn show(&self) -> String {
        self.word().to_owned()
    }
}

impl<T: Word> Take<String, Named> for T {
    fn take(&mut self, json: String) -> Result<(), Refusal> {
        *self = T::from_word(&json)?;
        Ok(())
    }
}

/// The rule for identifiers and addresses: their text form.
pub(crate) enum Text {}

macro_rules! text {
    ($($type:ty),+) => {$(
        impl Show<String, Text> for $type {
            fn show(&self) -> String {
                self.to_string()
            }
        }

        impl Take<String, Text> for $type {
            fn take(&mut self, json: String) -> Result<(), Refusal> {
                let invalid = |_| Refusal::invalid_value(stringify!($type), &json);
                *self = json.parse().map_err(invalid)?;
                Ok(())
            }
        }
    )+};
}

text!(
    ClusterId, NetworkId, NodeId, ServiceId, TaskId, IpAddr, Ipv4Addr, SocketAddr, Subnet
);

impl Show<String, Text> for FileId {
    fn show(&self) -> String {
        self.to_string()
    }
}

/// No secret or config has an identifier of another form.
impl Take<String, Text> for FileId {
    fn take(&mut self, json: String) -> Result<(), Refusal> {
        let missing = |_| Refusal::invalid_argument(format!("secret or config not found: {json}"));
        *self = json.parse().map_err(missing)?;
        Ok(())
    }
}

/// The rule for times: RFC 3339.
pub(crate) enum Moment {}

impl Show<String, Moment> for Timestamp {
    fn show(&self) -> String {
        rfc3339(*self)
    }
}

/// The rule for durations: nanoseconds.
pub(crate) enum Span {}

impl Show<i64, Span> for Duration {
    fn show(&self) -> i64 {
        i64::try_from(self.as_nanos()).unwrap_or(i64::MAX)
    }
}

impl Take<i64, Span> for Duration {
    fn take(&mut self, json: i64) -> Result<(), Refusal> {
        let negative = |_| Refusal::invalid_argument("a duration cannot be negative");
        *self = Self::from_nanos(u64::try_from(json).map_err(negative)?);
        Ok(())
    }
}

/// The rule for port numbers. Go stores them in 32 bits.
pub(crate) enum Port {}

impl Show<u32, Port> for u16 {
    fn show(&self) -> u32 {
        (*self).into()
    }
}

impl Take<u32, Port> for u16 {
    fn take(&mut self, json: u32) -> Result<(), Refusal> {
        let invalid = |_| Refusal::invalid_argument(format!("EndpointSpec: invalid port {json}"));
        *self = json.try_into().map_err(invalid)?;
        Ok(())
    }
}

/// The rule for bytes: base64.
pub(crate) enum Base64 {}

impl Show<String, Base64> for Vec<u8> {
    fn show(&self) -> String {
        STANDARD.encode(self)
    }
}

impl Show<String, Base64> for FileData {
    fn show(&self) -> String {
        STANDARD.encode(self.bytes())
    }
}

impl Take<String, Base64> for FileData {
    fn take(&mut self, json: String) -> Result<(), Refusal> {
        // The decoder's own text quotes a part of the content.
        let bytes = STANDARD.decode(json);
        let bytes = bytes.map_err(|_| Refusal::invalid_json("illegal base64 data"))?;
        *self = bytes.into();
        Ok(())
    }
}

/// The rule for ratios: millionths in core, a fraction in JSON.
pub(crate) enum Share {}

/// Millionths per one.
const PPM: f64 = 1_000_000.0;

impl Show<f64, Share> for u32 {
    fn show(&self) -> f64 {
        f64::from(*self) / PPM
    }
}

impl Take<f64, Share> for u32 {
    fn take(&mut self, json: f64) -> Result<(), Refusal> {
        if !(0.0..=1.0).contains(&json) {
            return Err(Refusal::invalid_argument(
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

/// The rule for a value that may be missing in JSON but not in core. If it is missing, the core value does not change.
pub(crate) enum LeftOut {}

impl<T: Show<J, Rule>, J, Rule> Show<Option<J>, (LeftOut, Rule)> for T {
    fn show(&self) -> Option<J> {
        Some(self.show())
    }
}

impl<T: Take<J, Rule>, J, Rule> Take<Option<J>, (LeftOut, Rule)> for T {
    fn take(&mut self, json: Option<J>) -> Result<(), Refusal> {
        json.map_or(Ok(()), |json| self.take(json))
    }
}

/// The rule for a value that can be absent in both types.
pub(crate) enum Optional {}

impl<T: Show<J, Rule>, J, Rule> Show<Option<J>, (Optional, Rule)> for Option<T> {
    fn show(&self) -> Option<J> {
        self.as_ref().map(T::show)
    }
}

impl<T: Take<J, Rule> + Default, J, Rule> Take<Option<J>, (Optional, Rule)> for Option<T> {
    fn take(&mut self, json: Option<J>) -> Result<(), Refusal> {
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

impl<T: Show<J, Rule>, J, Rule> Show<Vec<J>, (List, Rule)> for Vec<T> {
    fn show(&self) -> Vec<J> {
        self.iter().map(T::show).collect()
    }
}

impl<T: Take<J, Rule> + Default, J, Rule> Take<Vec<J>, (List, Rule)> for Vec<T> {
    fn take(&mut self, json: Vec<J>) -> Result<(), Refusal> {
        *self = json.into_iter().map(new).collect::<Result<_, _>>()?;
        Ok(())
    }
}

/// Makes a core value from JSON.
pub(crate) fn new<T: Take<J, Rule> + Default, J, Rule>(json: J) -> Result<T, Refusal> {
    let mut core = T::default();
    core.take(json)?;
    Ok(core)
}
