//! The forms of a row of the flag table: how `service create` and `service update` write the values
//! of their flags into a service's specification.

use std::collections::BTreeMap;

use swarm_api::container::mount::Mount;
use swarm_api::swarm::endpoint::PortConfig;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_api::swarm::task_spec::{Preference, SpreadOver};

use crate::error::{CliError, Outcome};
use crate::flags::{Field, Flag, Matches};
use crate::values::{key, mount, pairs, publish};

/// What a row has to work with besides the specification.
pub(in crate::commands::service) struct Given<'a> {
    /// The values of the flags.
    pub(in crate::commands::service) matches: &'a Matches,
    /// Identifiers of the networks in the flags, by the name or identifier that the user wrote.
    pub(in crate::commands::service) networks: BTreeMap<String, String>,
}

impl<'a> Given<'a> {
    /// Flags without networks, or with networks that stay names.
    pub(in crate::commands::service) fn new(matches: &'a Matches) -> Self {
        Self {
            matches,
            networks: BTreeMap::new(),
        }
    }
}

/// One flag, or a few that belong together.
pub(in crate::commands::service) struct Row {
    /// The flags that `service create` has.
    pub(in crate::commands::service) create: Vec<Flag>,
    /// The flags that `service update` has.
    pub(in crate::commands::service) update: Vec<Flag>,
    /// Writes the flags that were given into the specification: the one of a new service, which has
    /// only its defaults, or the one that a service has now.
    pub(in crate::commands::service) apply: Apply,
}

type Apply = Box<dyn Fn(&mut ServiceSpec, &Given<'_>) -> Outcome>;

/// Where a value is in the specification. Groups that are missing are created with their defaults.
type Place<T> = fn(&mut ServiceSpec) -> &mut T;

impl Row {
    /// Flags whose effect is a function of its own.
    pub(in crate::commands::service) fn new(
        create: impl Into<Vec<Flag>>,
        update: impl Into<Vec<Flag>>,
        apply: impl Fn(&mut ServiceSpec, &Given<'_>) -> Outcome + 'static,
    ) -> Self {
        Self {
            create: create.into(),
            update: update.into(),
            apply: Box::new(apply),
        }
    }

    /// Leaves the flags out of `service update`.
    pub(in crate::commands::service) fn create_only(self) -> Self {
        Self {
            update: Vec::new(),
            ..self
        }
    }

    /// Leaves the flags out of `service create`.
    pub(in crate::commands::service) fn update_only(self) -> Self {
        Self {
            create: Vec::new(),
            ..self
        }
    }
}

/// Flags of both commands. `service update` shows no default, because what is not given stays as it
/// is.
pub(in crate::commands::service) fn both<const N: usize>(
    flags: [Flag; N],
    apply: impl Fn(&mut ServiceSpec, &Given<'_>) -> Outcome + 'static,
) -> Row {
    Row::new(flags, flags.map(|flag| flag.default("")), apply)
}

/// A flag that has no place in the specification: the command itself reads it.
pub(in crate::commands::service) fn option(flag: Flag) -> Row {
    both([flag], |_, _| Ok(()))
}

/// A flag whose value replaces one value of the specification.
pub(in crate::commands::service) fn field<T: Field + 'static>(flag: Flag, place: Place<T>) -> Row {
    both([flag], move |spec, given| {
        if let Some(text) = given.matches.given_text(flag.name) {
            *place(spec) = T::read(flag.kind, text).map_err(CliError::refused)?;
        }
        Ok(())
    })
}

/// The three flags of a map: `--X` to create, `--X-add` and `--X-rm` to update. Removing comes
/// first, so a key that is removed and added has the new value.
pub(in crate::commands::service) fn map(
    [create, add, remove]: [Flag; 3],
    place: Place<BTreeMap<String, String>>,
) -> Row {
    Row::new([create], [add, remove], move |spec, given| {
        let map = place(spec);
        for text in given.matches.list(remove.name) {
            map.remove(key(text));
        }
        map.extend(pairs(given.matches.list(create.name)));
        map.extend(pairs(given.matches.list(add.name)));
        Ok(())
    })
}

/// The three flags of a list: `--X` to create, `--X-add` and `--X-rm` to update. A new service has
/// the values in the order they were given; `edit` says what an update does.
pub(in crate::commands::service) fn list<T: Item + 'static>(
    [create, add, remove]: [Flag; 3],
    place: Place<Vec<T>>,
    edit: fn(&mut Vec<T>, Edit<T>) -> Outcome,
) -> Row {
    Row::new([create], [add, remove], move |spec, given| {
        let matches = given.matches;
        place(spec).extend(read_all(matches.list(create.name))?);
        if !matches.any_changed(&[add.name, remove.name]) {
            return Ok(());
        }
        let wanted = Edit {
            added: read_all(matches.list(add.name))?,
            removed: matches.list(remove.name).to_vec(),
        };
        edit(place(spec), wanted)
    })
}

/// What an update adds to a list, and the values of its `--X-rm` flag.
pub(in crate::commands::service) struct Edit<T> {
    pub(in crate::commands::service) added: Vec<T>,
    pub(in crate::commands::service) removed: Vec<String>,
}

/// The items that the values of a flag stand for.
pub(in crate::commands::service) fn read_all<T: Item>(
    texts: &[String],
) -> Result<Vec<T>, CliError> {
    let read: Result<Vec<Vec<T>>, String> = texts.iter().map(|text| T::read(text)).collect();
    Ok(read.map_err(CliError::refused)?.concat())
}

/// An item of a list of the specification.
pub(in crate::commands::service) trait Item: Clone {
    /// Reads one value of a flag, which may stand for several items.
    fn read(text: &str) -> Result<Vec<Self>, String>;
}

impl Item for String {
    fn read(text: &str) -> Result<Vec<Self>, String> {
        Ok(vec![text.to_owned()])
    }
}

impl Item for Mount {
    fn read(text: &str) -> Result<Vec<Self>, String> {
        mount::parse(text).map(|mount| vec![mount])
    }
}

impl Item for PortConfig {
    fn read(text: &str) -> Result<Vec<Self>, String> {
        publish::parse(text)
    }
}

impl Item for Preference {
    fn read(text: &str) -> Result<Vec<Self>, String> {
        let spread = SpreadOver {
            spread_descriptor: text.to_owned(),
        };
        Ok(vec![Self { spread }])
    }
}
