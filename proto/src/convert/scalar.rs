//! Conversions of numbers, texts, identifiers, times, durations and addresses.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use swarm_model::{
    feature_level,
    id::{ClusterId, FileId, NetworkId, NodeId, ServiceId, TaskId, VolumeId},
    time::Timestamp,
    types::{ConditionKind, FeatureLevel, FileData, NetworkDriver, Version},
};

use super::{ConvertError, Wire};

/// The keys of a map are texts of users.
impl<T: Wire> Wire for BTreeMap<String, T> {
    type Message = BTreeMap<String, T::Message>;

    fn to_wire(&self) -> Self::Message {
        let entries = self.iter();
        entries
            .map(|(key, value)| (key.clone(), value.to_wire()))
            .collect()
    }

    fn from_wire(message: Self::Message) -> Result<Self, ConvertError> {
        let entries = message.into_iter();
        entries
            .map(|(key, value)| Ok((key, T::from_wire(value)?)))
            .collect()
    }
}

impl Wire for ConditionKind {
    type Message = String;

    fn to_wire(&self) -> String {
        self.name().to_owned()
    }

    fn from_wire(message: String) -> Result<Self, ConvertError> {
        Ok(Self::named(&message))
    }
}

/// A large variant of an enum is boxed.
impl<T: Wire> Wire for Box<T> {
    type Message = T::Message;

    fn to_wire(&self) -> Self::Message {
        T::to_wire(self)
    }

    fn from_wire(message: Self::Message) -> Result<Self, ConvertError> {
        T::from_wire(message).map(Self::new)
    }
}

/// Implements `Wire` for a type, given the type in the message and both conversions.
macro_rules! wire_as {
    ($message:ty: $($core:ty),+; $to_wire:expr, $from_wire:expr) => {$(
        impl Wire for $core {
            type Message = $message;

            fn to_wire(&self) -> $message {
                let convert: fn(&Self) -> $message = $to_wire;
                convert(self)
            }

            fn from_wire(message: $message) -> Result<Self, ConvertError> {
                let convert: fn($message) -> Result<Self, ConvertError> = $from_wire;
                convert(message)
            }
        }
    )+};
}

wire_as!(bool: bool; |value| *value, Ok);
wire_as!(i32: i32; |value| *value, Ok);
wire_as!(u32: u32; |value| *value, Ok);
wire_as!(i64: i64; |value| *value, Ok);
wire_as!(u64: u64; |value| *value, Ok);
wire_as!(String: String; Clone::clone, Ok);
wire_as!(Vec<u8>: Vec<u8>; Clone::clone, Ok);
wire_as!(u32: u8, u16; |value| (*value).into(), |number| {
    number.try_into().map_err(|_| ConvertError::OutOfRange(number.into()))
});
wire_as!(Vec<u8>: FileData; |data| data.bytes().to_vec(), |bytes| Ok(bytes.into()));
wire_as!(u32: FeatureLevel; |level| level.0, |number| Ok(feature_level::from_wire(number)));
wire_as!(u64: Version, Timestamp; |value| value.0, |number| Ok(Self(number)));
// A duration over 584 years does not fit and is sent as the maximum.
wire_as!(u64: Duration; |span| span.as_nanos().try_into().unwrap_or(u64::MAX), |nanos| Ok(Self::from_nanos(nanos)));
wire_as!(String: ClusterId, FileId, NetworkId, NodeId, ServiceId, TaskId, VolumeId; |id| id.as_str().to_owned(), |text| Ok(text.parse()?));
wire_as!(String: NetworkDriver; ToString::to_string, |name| Ok(name.into()));
wire_as!(String: SocketAddr; ToString::to_string, |text| {
    text.parse().map_err(|_| ConvertError::SocketAddress { text })
});
wire_as!(Vec<u8>: Ipv4Addr; |address| address.octets().to_vec(), |bytes| {
    <[u8; 4]>::try_from(bytes.as_slice())
        .map(Self::from)
        .map_err(|_| ConvertError::Address { len: bytes.len() })
});
wire_as!(Vec<u8>: Ipv6Addr; |address| address.octets().to_vec(), |bytes| {
    <[u8; 16]>::try_from(bytes.as_slice())
        .map(Self::from)
        .map_err(|_| ConvertError::Address { len: bytes.len() })
});
wire_as!(Vec<u8>: IpAddr; |address| match address {
    Self::V4(address) => address.octets().to_vec(),
    Self::V6(address) => address.octets().to_vec(),
}, |bytes| {
    let v6 = || <[u8; 16]>::try_from(bytes.as_slice()).map(Self::from);
    <[u8; 4]>::try_from(bytes.as_slice())
        .map(Self::from)
        .or_else(|_| v6())
        .map_err(|_| ConvertError::Address { len: bytes.len() })
});
