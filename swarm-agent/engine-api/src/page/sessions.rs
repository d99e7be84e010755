//! The links that have not been used, and the sessions that links have begun. Secrets are looked up
//! and compared by their digests, so the time that this takes tells nothing about them.
//!
//! A session has two. Scripts cannot read its cookie, but a browser sends that to every port of the
//! host. Its key is in the page's `localStorage`, which only this port's scripts can read.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use sha2::{Digest as _, Sha256};
use swarm_model::time::Timestamp;
use tokio_util::sync::CancellationToken;

use crate::{
    Role,
    remote::{Login, Quota},
};

pub(super) const LINK_LIFETIME: Duration = Duration::from_mins(5);
pub(super) const SESSION_LIFETIME: Duration = Duration::from_hours(12);

type Digest = [u8; 32];

fn digest(secret: &str) -> Digest {
    Sha256::digest(secret).into()
}

/// Whom a link logs in.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    pub(super) login: Login,
    /// For the audit log. The rights of a request come from the login.
    pub(super) role: Role,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) holder: Holder,
    pub(super) expires_at: Timestamp,
    pub(super) quota: Quota,
    /// Cancelled at the logout.
    pub(super) ended: CancellationToken,
    key: Digest,
}

#[derive(Debug, Default)]
pub(super) struct Sessions(Mutex<Tables>);

#[derive(Debug, Default)]
struct Tables {
    /// By token, with their expiry.
    links: BTreeMap<Digest, (Holder, Timestamp)>,
    /// By cookie.
    sessions: BTreeMap<Digest, Arc<Session>>,
}

impl Sessions {
    /// The tables without what has expired.
    fn at(&self, now: Timestamp) -> MutexGuard<'_, Tables> {
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tables.links.retain(|_, (_, expires_at)| now < *expires_at);
        tables.sessions.retain(|_, it| now < it.expires_at);
        tables
    }

    pub(super) fn add_link(&self, token: &str, holder: Holder, now: Timestamp) {
        let link = (holder, now + LINK_LIFETIME);
        self.at(now).links.insert(digest(token), link);
    }

    pub(super) fn link(&self, token: &str, now: Timestamp) -> Option<Holder> {
        Some(self.at(now).links.get(&digest(token))?.0.clone())
    }

    /// Uses a link up for a session with this cookie and this key.
    pub(super) fn begin(
        &self,
        token: &str,
        [cookie, key]: [&str; 2],
        now: Timestamp,
    ) -> Option<Arc<Session>> {
        let mut tables = self.at(now);
        let session = Arc::new(Session {
            holder: tables.links.remove(&digest(token))?.0,
            expires_at: now + SESSION_LIFETIME,
            quota: Quota::default(),
            ended: CancellationToken::new(),
            key: digest(key),
        });
        tables.sessions.insert(digest(cookie), session.clone());
        Some(session)
    }

    pub(super) fn find(&self, [cookie, key]: [&str; 2], now: Timestamp) -> Option<Arc<Session>> {
        let found = self.at(now).sessions.get(&digest(cookie)).cloned();
        found.filter(|session| session.key == digest(key))
    }

    /// Ends the session of a cookie, with its streams.
    pub(super) fn end(&self, cookie: &str, now: Timestamp) {
        if let Some(session) = self.at(now).sessions.remove(&digest(cookie)) {
            session.ended.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::Rights;

    #[test]
    fn a_link_expires_after_five_minutes_and_its_session_after_twelve_hours() {
        let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
        let sessions = Sessions::default();
        for token in ["early", "late"] {
            let (name, rights) = (token.to_owned(), Rights::OfUser(String::new()));
            let (login, role) = (Login::new(name, rights), Role::View);
            sessions.add_link(token, Holder { login, role }, at(0));
        }
        assert!(sessions.begin("early", ["a", "b"], at(299)).is_some());
        assert!(sessions.link("late", at(299)).is_some());
        assert!(sessions.begin("late", ["c", "d"], at(300)).is_none());
        let name = |now| Some(sessions.find(["a", "b"], now)?.holder.login.name.clone());
        assert_eq!(name(at(298 + 12 * 3600)).as_deref(), Some("early"));
        assert_eq!(name(at(299 + 12 * 3600)), None);
    }
}
