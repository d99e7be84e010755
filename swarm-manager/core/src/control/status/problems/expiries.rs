//! The root certificate and the users that expire soon. Nothing renews those by itself.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    requests::{Problem, ProblemKind},
    store::Store,
    time::Timestamp,
    types::User,
};

const DAY: Duration = Duration::from_hours(24);
/// The notice for the root. Its rotation needs every node.
const ROOT_NOTICE: Duration = DAY.saturating_mul(30);
/// The notice for a user. One that was created for no longer than this is meant to expire.
const USER_NOTICE: Duration = DAY.saturating_mul(14);

pub(super) fn problems(store: &Store, root: Option<Timestamp>, now: Timestamp) -> Vec<Problem> {
    let root = root.filter(|end| end.since(now) < ROOT_NOTICE).map(|end| {
        let summary = format!("the root certificate {}", time_left(end, now));
        Problem::new(ProblemKind::CertificateExpires, Problem::SWARM, summary)
            .because("no node can connect after that")
            .then("swarm-manager swarm ca --rotate")
    });
    let users = store.users().filter_map(|user| of_user(user, now));
    root.into_iter().chain(users).collect()
}

fn of_user(user: &User, now: Timestamp) -> Option<Problem> {
    let (name, lifetime) = (user.spec.name.as_str(), user.spec.lifetime);
    let is_due = user.expires_at.since(now) < USER_NOTICE.min(lifetime / 4);
    (is_due && lifetime > USER_NOTICE).then(|| {
        let summary = format!("the user {}", time_left(user.expires_at, now));
        Problem::new(ProblemKind::UserExpires, ["user", name, name], summary)
            .because("its requests are refused after that")
    })
}

/// `expires in 3 days`, or `has expired`.
pub(super) fn time_left(end: Timestamp, now: Timestamp) -> String {
    let hours = end.since(now).as_secs() / 3600;
    match hours {
        _ if end <= now => "has expired".into(),
        0..2 => "expires within two hours".into(),
        2..48 => format!("expires in {hours} hours"),
        _ => format!("expires in {} days", hours / 24),
    }
}
