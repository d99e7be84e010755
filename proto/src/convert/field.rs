//! The rules for converting a field of a core type to the field of its message and back. The two
//! types determine the rule. The last parameter of [`Field`] names it, so that the compiler can
//! distinguish the implementations. It is always inferred.

use super::{ConvertError, Wire, from_list, list};

/// A value of a core type that is sent in a field of type `M`.
pub trait Field<M, Rule>: Sized {
    /// Converts the value for sending.
    fn to_field(&self) -> M;

    /// Converts a received field.
    fn from_field(message: M) -> Result<Self, ConvertError>;

    /// Converts a field that is an argument of a call.
    fn from_argument(message: M) -> Result<Self, ConvertError> {
        Self::from_field(message)
    }
}

/// Converts a field. An error contains the field's name.
pub(super) fn read<T: Field<M, Rule>, M, Rule>(name: &str, message: M) -> Result<T, ConvertError> {
    T::from_field(message).map_err(|error| error.within(name))
}

/// Converts an argument of a call. An error contains the argument's name.
pub fn argument<T: Field<M, Rule>, M, Rule>(name: &str, message: M) -> Result<T, ConvertError> {
    T::from_argument(message).map_err(|error| error.within(name))
}

/// The rule for a number, text or enum that is always present.
#[derive(Debug)]
pub enum Value {}

impl<T: Wire> Field<T::Message, Value> for T {
    fn to_field(&self) -> T::Message {
        self.to_wire()
    }

    fn from_field(message: T::Message) -> Result<Self, ConvertError> {
        T::from_wire(message)
    }
}

/// The rule for a message that the core type always contains. If it is missing, the sender does not
/// know the field yet, and it is read as an empty message.
#[derive(Debug)]
pub enum Part {}

impl<T: Wire<Message: prost::Message + Default>> Field<Option<T::Message>, Part> for T {
    fn to_field(&self) -> Option<T::Message> {
        Some(self.to_wire())
    }

    fn from_field(message: Option<T::Message>) -> Result<Self, ConvertError> {
        T::from_wire(message.unwrap_or_default())
    }

    /// A missing specification is refused: an empty one would replace that of an object.
    fn from_argument(message: Option<T::Message>) -> Result<Self, ConvertError> {
        message.ok_or(ConvertError::Missing).and_then(T::from_wire)
    }
}

/// The type of a `oneof`. It must be present, because an unknown variant is read as a missing
/// value.
pub trait Choice {}

/// The rule for a [`Choice`].
#[derive(Debug)]
pub enum Chosen {}

impl<T: Wire<Message: Choice>> Field<Option<T::Message>, Chosen> for T {
    fn to_field(&self) -> Option<T::Message> {
        Some(self.to_wire())
    }

    fn from_field(message: Option<T::Message>) -> Result<Self, ConvertError> {
        message.ok_or(ConvertError::Missing).and_then(T::from_wire)
    }
}

/// The rule for a value that can be absent in both types.
#[derive(Debug)]
pub enum Optional {}

impl<T: Wire> Field<Option<T::Message>, Optional> for Option<T> {
    fn to_field(&self) -> Option<T::Message> {
        self.as_ref().map(T::to_wire)
    }

    fn from_field(message: Option<T::Message>) -> Result<Self, ConvertError> {
        message.map(T::from_wire).transpose()
    }
}

/// Types whose empty value means "none" in a message.
pub trait Emptiable: Default + PartialEq {}

impl Emptiable for String {}
impl Emptiable for Vec<u8> {}

/// The rule for an [`Emptiable`] value.
#[derive(Debug)]
pub enum EmptyIsNone {}

impl<T: Wire<Message: Emptiable>> Field<T::Message, EmptyIsNone> for Option<T> {
    fn to_field(&self) -> T::Message {
        self.as_ref().map_or_default(T::to_wire)
    }

    fn from_field(message: T::Message) -> Result<Self, ConvertError> {
        let message = Some(message).filter(|message| *message != T::Message::default());
        message.map(T::from_wire).transpose()
    }
}

/// The rule for a list.
#[derive(Debug)]
pub enum List {}

impl<T: Wire> Field<Vec<T::Message>, List> for Vec<T> {
    fn to_field(&self) -> Vec<T::Message> {
        list(self)
    }

    fn from_field(messages: Vec<T::Message>) -> Result<Self, ConvertError> {
        from_list(messages)
    }
}
