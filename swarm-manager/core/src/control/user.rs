//! Creating, changing, removing and authenticating users. The users' root exists exactly while a
//! user does, so each creation and removal also writes the cluster, whose version orders them.

use alloc::{collections::BTreeSet, format, string::String};
use core::{net::IpAddr, time::Duration};

use swarm_model::{
    error::{Code, ControlError},
    feature_level,
    id::FileId,
    limits::{MAX_ITEMS, MAX_USER_LIFETIME, MAX_USERS},
    requests::Grant,
    store::{Object, ObjectId, Store, Transaction},
    time::Timestamp,
    types::{Cluster, FeatureLevel, FileData, FileKind, Meta, User, UserRole, UserRoot, UserSpec},
};

use super::validate;

/// The longest common name of a certificate (RFC 5280, `ub-common-name`).
const MAX_NAME_LEN: usize = 64;
/// RFC 1035 section 2.3.4.
const MAX_HOST_LEN: usize = 253;
const MAX_HOST_LABEL_LEN: usize = 63;
/// A certificate outlasts the last possible expiry by a year. The leader refuses the user by name
/// meanwhile, where a failed handshake would tell neither the user nor the audit log who has expired.
pub const USER_CERTIFICATE_LIFETIME: Duration =
    MAX_USER_LIFETIME.saturating_add(Duration::from_hours(365 * 24));
/// Version 0.4.0 has signed certificates for a year beyond the first expiry. A day is left for clocks.
const OLD_RENEWAL_MARGIN: Duration = Duration::from_hours(364 * 24);
/// The guesses at secrets that a user has between two renewals.
const MAX_WRONG_SECRETS: u32 = 3;
/// The level from which all managers store [`User::wrong_secrets`].
const WRONG_SECRETS_LEVEL: FeatureLevel = FeatureLevel(7);
const SECONDS_PER_DAY: u64 = 24 * 3600;

/// Refuses a user that cannot be created. It runs before the certificate is signed.
pub fn check_user(store: &Store, spec: &UserSpec) -> Result<(), ControlError> {
    check_spec(spec).map_err(|text| ControlError::new(Code::InvalidArgument, text))?;
    check_lifetime(spec.lifetime)?;
    spec.services.iter().try_for_each(|it| validate::name(it))?;
    if store.user(&spec.name).is_some() {
        let text = format!("user {} already exists", spec.name);
        return Err(ControlError::new(Code::AlreadyExists, text));
    }
    if store.users().count() >= MAX_USERS {
        let text = format!("too many users: the limit is {MAX_USERS}");
        return Err(ControlError::new(Code::FailedPrecondition, text));
    }
    Ok(())
}

fn check_spec(spec: &UserSpec) -> Result<(), String> {
    let UserSpec { name, host, .. } = spec;
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.@-".contains(letter);
    let begins_well = name.starts_with(|letter: char| letter.is_ascii_alphanumeric());
    let may_release = spec.role == UserRole::Release;
    if !begins_well || name.len() > MAX_NAME_LEN || !name.chars().all(is_allowed) {
        Err(format!(
            "invalid user name {name:?}: it has up to {MAX_NAME_LEN} letters, digits and characters of _.@- and begins with a letter or digit"
        ))
    } else if may_release && spec.services.is_empty() {
        Err("the role release needs the services that it may change: use --service".into())
    } else if !may_release && !spec.services.is_empty() {
        Err("only the role release is limited to services".into())
    } else if !may_release && spec.allows_host_root {
        Err("--allow-host-root is only for the role release".into())
    } else if !may_release && spec.allows_logs {
        Err("--allow-logs is only for the role release".into())
    } else if spec.services.len() > MAX_ITEMS {
        Err(format!("too many services: the limit is {MAX_ITEMS}"))
    } else if !is_host(host) {
        Err(format!("{host:?} is neither a DNS name nor an IP address"))
    } else {
        Ok(())
    }
}

fn check_lifetime(lifetime: Duration) -> Result<(), ControlError> {
    if lifetime.as_secs() == 0 || lifetime > MAX_USER_LIFETIME {
        let text = "a user must expire after at least a second and at most 3650 days";
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    Ok(())
}

fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        (1..=MAX_HOST_LABEL_LEN).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(inner)
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    let is_name = text.len() <= MAX_HOST_LEN
        && text.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit());
    is_name || text.parse::<IpAddr>().is_ok_and(|it| !it.is_unspecified())
}

/// Adds a user whose certificate `root` has signed: the cluster's, or a new one if it has none.
pub fn create_user(
    store: &Store,
    spec: UserSpec,
    (root, fingerprint): (UserRoot, String),
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    check_user(store, &spec)?;
    let user = User {
        meta: Meta::of_new_object(store.index()),
        expires_at: now + spec.lifetime,
        spec,
        fingerprint,
        renewable_until: Some(now + MAX_USER_LIFETIME),
        wrong_secrets: None,
    };
    Ok(with_root(store, Some(root), now)?.create(Object::User(user)))
}

/// Lets a user expire after `lifetime` from now, also one that has expired. Its certificate stays.
pub fn renew_user(
    store: &Store,
    name: &str,
    lifetime: Duration,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let user = find(store, name)?;
    check_lifetime(lifetime)?;
    let of_old = || user.meta.created_at + user.spec.lifetime + OLD_RENEWAL_MARGIN;
    let limit = user.renewable_until.unwrap_or_else(of_old);
    let expires_at = now + lifetime;
    if expires_at > limit {
        let days = limit.since(now).as_secs() / SECONDS_PER_DAY;
        let text = format!(
            "cannot renew user {name}: its certificate lasts only {days} more days. Choose a shorter time, or remove the user and create it again"
        );
        return Err(ControlError::new(Code::FailedPrecondition, text));
    }
    let renewed = User {
        expires_at,
        wrong_secrets: None,
        ..user.clone()
    };
    Ok(Transaction::new(now).put(Object::User(renewed), user.meta.version))
}

/// Compares what a user has sent for a secret that it may not change. The transaction counts a
/// difference, and has to be committed before the user gets the result: each one confirms a guess.
pub fn compare_secret(
    store: &Store,
    name: &str,
    (id, data): (&FileId, &FileData),
    now: Timestamp,
) -> Result<(Result<(), ControlError>, Transaction), ControlError> {
    let refusal = |text| ControlError::new(Code::PermissionDenied, text);
    let mut user = find(store, name)?.clone();
    let wrong = user.wrong_secrets.unwrap_or_default();
    if wrong >= MAX_WRONG_SECRETS {
        return Err(refusal(format!(
            "user {name} has sent changed secrets {wrong} times, and may send none until an admin runs `user renew {name}`"
        )));
    }
    let secret = store.file(FileKind::Secret, id);
    let secret = secret.ok_or_else(|| refusal(format!("secret {id} was removed")))?;

    let is_same = secret.spec.data == *data;
    if !is_same && feature_level::of(store) >= WRONG_SECRETS_LEVEL {
        user.wrong_secrets = Some(wrong + 1);
    }
    // A match writes the user too, so that requests at the same time get no further guesses.
    let version = user.meta.version;
    let transaction = Transaction::new(now).put(Object::User(user), version);
    let secret = &secret.spec.annotations.name;
    let differs = || {
        refusal(format!(
            "the role release may not change the secret {secret}"
        ))
    };
    Ok((is_same.then_some(()).ok_or_else(differs), transaction))
}

/// Grants or revokes the right to change services that have root on their host.
pub fn update_user(
    store: &Store,
    name: &str,
    allows_host_root: bool,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let mut user = find(store, name)?.clone();
    user.spec.allows_host_root = allows_host_root;
    check_spec(&user.spec).map_err(|text| ControlError::new(Code::InvalidArgument, text))?;
    let version = user.meta.version;
    Ok(Transaction::new(now).put(Object::User(user), version))
}

fn find<'a>(store: &'a Store, name: &str) -> Result<&'a User, ControlError> {
    let missing = || ControlError::new(Code::NotFound, format!("user {name} not found"));
    store.user(name).ok_or_else(missing)
}

/// Removes a user. The root goes with the last one, which is how an operator replaces it.
pub fn remove_user(store: &Store, name: &str, now: Timestamp) -> Result<Transaction, ControlError> {
    let version = find(store, name)?.meta.version;
    let root = user_root(store).filter(|_| store.users().count() > 1);
    Ok(with_root(store, root.cloned(), now)?.remove(ObjectId::User(name.into()), version))
}

fn with_root(
    store: &Store,
    user_root: Option<UserRoot>,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let missing = || ControlError::new(Code::NotFound, "cluster not found");
    let present = store.cluster().ok_or_else(missing)?;
    let cluster = Cluster {
        user_root,
        ..present.clone()
    };
    Ok(Transaction::new(now).put(Object::Cluster(cluster), present.meta.version))
}

/// The users' root, if there is a user.
pub fn user_root(store: &Store) -> Option<&UserRoot> {
    store.cluster()?.user_root.as_ref()
}

/// What the holder of a certificate may do. The caller has verified that it has the private key.
pub fn authenticate(
    store: &Store,
    name: &str,
    fingerprint: &str,
    now: Timestamp,
) -> Result<Grant, ControlError> {
    let refuse = |what| ControlError::new(Code::Unauthenticated, format!("user {name} {what}"));
    let user = store.user(name).filter(|it| it.fingerprint == fingerprint);
    let user = user.ok_or_else(|| refuse("has been removed"))?;
    if now >= user.expires_at {
        return Err(refuse("has expired"));
    }
    let services = user.spec.services.iter();
    let services = services.filter_map(|name| store.service_by_name(name));
    Ok(Grant {
        role: user.spec.role,
        services: services.map(|service| service.id.clone()).collect(),
        allows_host_root: user.spec.allows_host_root,
        allows_logs: user.spec.allows_logs,
        expires_at: user.expires_at,
    })
}

/// The names in the certificate of every manager's TLS port: the hosts that users connect to, and
/// the managers' addresses, so that a context can be pointed to another manager.
pub fn server_names(store: &Store) -> BTreeSet<String> {
    let managers = store.members().filter_map(|node| node.manager.as_ref());
    let addresses = managers.map(|manager| format!("{}", manager.addr.ip()));
    let hosts = store.users().map(|user| user.spec.host.clone());
    addresses.chain(hosts).collect()
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::{fixtures::service_spec, testing::Cluster as World};

    type Edit = fn(&mut UserSpec);

    const DAY: Duration = Duration::from_hours(24);

    fn spec(name: &str) -> UserSpec {
        UserSpec {
            name: name.into(),
            lifetime: DAY,
            host: "swarm.example".into(),
            ..UserSpec::default()
        }
    }

    fn creation(world: &World, spec: UserSpec, fingerprint: &str) -> Transaction {
        let signed = (UserRoot::default(), fingerprint.into());
        create_user(&world.store, spec, signed, world.now).unwrap()
    }

    #[test]
    fn a_certificate_counts_only_while_its_own_user_exists_and_has_not_expired() {
        let mut world = World::new(&["n1"]);
        let web = world.create(service_spec("web", 0)).unwrap();
        // A name that is only the beginning of an identifier grants nothing.
        let other = world.create(service_spec("db", 0)).unwrap();
        let services = vec!["web".into(), other.as_str()[..24].into()];
        let wanted = UserSpec {
            role: UserRole::Release,
            services,
            ..spec("ci")
        };
        world.commit(creation(&world, wanted, "first"));
        let log_in = |world: &World, fingerprint, after| {
            let grant = authenticate(&world.store, "ci", fingerprint, world.now + after);
            grant
                .map(|it| (it.role, it.services))
                .map_err(|it| it.message)
        };
        let now = Duration::ZERO;
        assert_eq!(
            log_in(&world, "first", now),
            Ok((UserRole::Release, vec![web]))
        );
        assert_eq!(
            log_in(&world, "first", DAY),
            Err("user ci has expired".into())
        );
        assert!(server_names(&world.store).contains("swarm.example"));

        world.commit(remove_user(&world.store, "ci", world.now).unwrap());
        world.commit(creation(&world, spec("ci"), "second"));
        assert_eq!(
            log_in(&world, "first", now),
            Err("user ci has been removed".into())
        );
        assert_eq!(
            log_in(&world, "second", now),
            Ok((UserRole::Discover, vec![]))
        );
    }

    #[test]
    fn a_renewed_user_keeps_its_certificate_as_long_as_that_lasts() {
        let mut world = World::new(&["n1"]);
        let (created, later) = (world.now, world.now + 2 * DAY);
        world.commit(creation(&world, spec("ci"), "first"));
        authenticate(&world.store, "ci", "first", later).unwrap_err();
        world.commit(renew_user(&world.store, "ci", 900 * DAY, later).unwrap());
        let grant = authenticate(&world.store, "ci", "first", later).unwrap();
        assert_eq!(grant.expires_at, created + 902 * DAY);

        let refusal = |world: &World, name, days: u32| {
            let renewal = renew_user(&world.store, name, days * DAY, later);
            renewal.err().map_or_default(|it| it.message)
        };
        assert_eq!(refusal(&world, "jo", 1), "user jo not found");
        assert!(refusal(&world, "ci", 0).contains("at least a second"));
        assert!(refusal(&world, "ci", 3650).contains("lasts only 3648 more days"));
        let of_old_release = User {
            renewable_until: None,
            ..world.store.user("ci").unwrap().clone()
        };
        let version = of_old_release.meta.version;
        world.commit(Transaction::new(later).put(Object::User(of_old_release), version));
        assert_eq!(refusal(&world, "ci", 363), "");
        assert!(refusal(&world, "ci", 364).contains("lasts only 363 more days"));
    }

    #[test]
    fn a_user_has_three_wrong_guesses_at_secrets_between_renewals() {
        let mut world = World::new(&["n1"]);
        world.commit(creation(&world, spec("ci"), "first"));
        let mut key = crate::fixtures::file_spec("key");
        key.data = b"right".to_vec().into();
        let (store, now) = (&world.store, world.now);
        let (id, made) =
            crate::control::create_file(store, FileKind::Secret, key, now, &mut world.rng).unwrap();
        world.commit(made);

        let send = |world: &mut World, content: &str| {
            let sent = (&id, &content.as_bytes().to_vec().into());
            let (result, counted) = compare_secret(&world.store, "ci", sent, world.now)?;
            world.commit(counted);
            result
        };
        for _ in 0..MAX_WRONG_SECRETS {
            send(&mut world, "right").unwrap();
            let refusal = send(&mut world, "wrong").unwrap_err().message;
            assert_eq!(refusal, "the role release may not change the secret key");
        }
        let refusal = send(&mut world, "right").unwrap_err().message;
        assert!(refusal.ends_with("`user renew ci`"), "{refusal}");

        world.commit(renew_user(&world.store, "ci", DAY, world.now).unwrap());
        send(&mut world, "right").unwrap();
    }

    #[test]
    fn the_root_goes_with_the_last_user_and_never_from_under_a_new_one() {
        let mut world = World::new(&["n1"]);
        for name in ["a", "b"] {
            world.commit(creation(&world, spec(name), name));
        }
        world.commit(remove_user(&world.store, "a", world.now).unwrap());
        assert!(user_root(&world.store).is_some());
        let overtaken = creation(&world, spec("c"), "c");
        world.commit(remove_user(&world.store, "b", world.now).unwrap());
        assert_eq!(user_root(&world.store), None);
        let index = world.store.index() + 1;
        world.store.apply(index, overtaken).unwrap_err();
    }

    #[test]
    fn a_user_that_makes_no_sense_is_refused_with_the_reason() {
        let mut world = World::new(&["n1"]);
        world.commit(creation(&world, spec("taken"), "x"));
        let rows: [(Edit, &str); 12] = [
            (|it| it.allows_logs = true, "--allow-logs is only"),
            (|it| it.name = "taken".into(), "already exists"),
            (|it| it.name = "uid:0".into(), "invalid user name"),
            (|it| it.name = "../x".into(), "invalid user name"),
            (|it| it.name = "x".repeat(65), "invalid user name"),
            (|it| it.role = UserRole::Release, "needs the services"),
            (
                |it| it.services = vec!["web".into()],
                "only the role release",
            ),
            (|it| it.lifetime = Duration::ZERO, "at least a second"),
            (|it| it.lifetime = 3651 * DAY, "at most 3650 days"),
            (|it| it.host = "*.example".into(), "neither a DNS name"),
            (|it| it.host = "192.0.2.300".into(), "neither a DNS name"),
            (|it| it.host = "0.0.0.0".into(), "neither a DNS name"),
        ];
        for (edit, reason) in rows {
            let mut wanted = spec("jo.doe@example.org");
            assert_eq!(check_user(&world.store, &wanted), Ok(()));
            edit(&mut wanted);
            let refusal = check_user(&world.store, &wanted).unwrap_err().message;
            assert!(refusal.contains(reason), "{reason}: {refusal}");
        }
    }

    #[test]
    fn a_release_user_gains_and_loses_host_root_with_the_same_certificate() {
        let mut world = World::new(&["n1"]);
        let pipeline = UserSpec {
            role: UserRole::Release,
            services: vec!["web".into()],
            ..spec("ci")
        };
        world.commit(creation(&world, pipeline, "first"));
        world.commit(creation(&world, spec("jo"), "second"));
        for allows in [true, false] {
            world.commit(update_user(&world.store, "ci", allows, world.now).unwrap());
            let grant = authenticate(&world.store, "ci", "first", world.now).unwrap();
            assert_eq!(grant.allows_host_root, allows);
        }
        let refusal = |name| update_user(&world.store, name, true, world.now).unwrap_err();
        assert!(refusal("jo").message.ends_with("only for the role release"));
        assert_eq!(refusal("al").code, Code::NotFound);
    }
}
