//! Docker's JSON: recorded exchanges, and properties of the conversions.

mod captures;
mod properties;
mod round_trips;
