//! Who a container's process is: `--user` and `--group` resolved against the image's own passwd and
//! group files, with runc's rules (an unknown number is used as it is, an unknown name is an
//! error). A number is never a name, or an image with an account `1000` could make that user root.

use swarm_executor_base::UserError;

const MAX_ID: u32 = i32::MAX as u32;

/// The image's account files, empty where it has none (scratch images).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Accounts {
    pub(crate) passwd: String,
    pub(crate) group: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The primary group, then the others ascending. Without the primary group, a set-group-ID
    /// program would escape what is denied to that group (CVE-2022-36109).
    pub(crate) additional_gids: Vec<u32>,
}

struct PasswdEntry<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
}

/// `user` is empty for root, else `name`, `uid`, `name:group`, `uid:gid`.
pub(crate) fn resolve(
    accounts: &Accounts,
    user: &str,
    groups: &[String],
) -> Result<ResolvedUser, UserError> {
    let (user_part, group_part) = match user.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (user, None),
    };
    let user_part = if user_part.is_empty() { "0" } else { user_part };
    let number = id(user_part)?;
    let mut entries = accounts.passwd.lines().filter_map(passwd_entry);
    let entry = entries.find(|it| number.map_or(it.name == user_part, |uid| it.uid == uid));
    let (uid, mut gid) = match (&entry, number) {
        (Some(entry), _) => (in_range(entry.uid)?, entry.gid),
        (None, Some(uid)) => (uid, 0),
        (None, None) => {
            let name = user_part.to_owned();
            return Err(UserError::NoSuchUser { name });
        }
    };
    let mut additional_gids = Vec::new();
    match group_part.filter(|group| !group.is_empty()) {
        Some(group) => gid = group_id(accounts, group)?,
        // Without an explicit group the user gets every group that lists it, as a login would.
        None => {
            if let Some(entry) = &entry {
                additional_gids.extend(groups_of(accounts, entry.name));
            }
        }
    }
    in_range(gid)?;
    for group in groups {
        let added = group_id(accounts, group)?;
        if added != gid && is_shadowed(accounts, added) {
            return Err(UserError::AmbiguousGroup { gid: added });
        }
        additional_gids.push(added);
    }
    additional_gids.sort_unstable();
    additional_gids.dedup();
    additional_gids.retain(|additional| *additional != gid);
    additional_gids.insert(0, gid);
    // Only the primary group is set without a lookup.
    additional_gids.retain(|additional| !is_shadowed(accounts, *additional));
    Ok(ResolvedUser {
        uid,
        gid,
        additional_gids,
    })
}

/// The ID that a text is; `None` for a name.
fn id(text: &str) -> Result<Option<u32>, UserError> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    let number = text.parse().map_err(|_| UserError::OutOfRange {
        text: text.to_owned(),
    });
    number.and_then(in_range).map(Some)
}

fn passwd_entry(line: &str) -> Option<PasswdEntry<'_>> {
    let mut fields = line.split(':');
    let name = fields.next()?;
    let uid = fields.nth(1)?.parse().ok()?;
    let gid = fields.next()?.parse().ok()?;
    Some(PasswdEntry { name, uid, gid })
}

/// Name, number and members of one line of the group file.
fn group_entry(line: &str) -> Option<(&str, u32, &str)> {
    let mut fields = line.split(':');
    let name = fields.next()?;
    let gid = fields.nth(1)?.parse().ok()?;
    Some((name, gid, fields.next().unwrap_or("")))
}

fn group_id(accounts: &Accounts, group: &str) -> Result<u32, UserError> {
    if let Some(gid) = id(group)? {
        return Ok(gid);
    }
    let mut entries = accounts.group.lines().filter_map(group_entry);
    let known = entries.find(|(name, _, _)| *name == group);
    let (_, gid, _) = known.ok_or_else(|| UserError::NoSuchGroup {
        name: group.to_owned(),
    })?;
    Ok(gid)
}

/// Whether a group has this number as its name, and another ID. runc 1.1 looks supplementary IDs up
/// as names, and would give the process that other group.
fn is_shadowed(accounts: &Accounts, gid: u32) -> bool {
    let number = gid.to_string();
    accounts.group.lines().any(|line| {
        // To runc, an ID that is missing or malformed is 0.
        let mut fields = line.trim().split(':');
        fields.next() == Some(&number) && fields.nth(1) != Some(&number)
    })
}

fn groups_of<'a>(accounts: &'a Accounts, user: &'a str) -> impl Iterator<Item = u32> + 'a {
    let entries = accounts.group.lines().filter_map(group_entry);
    entries
        .filter(move |(_, _, members)| members.split(',').any(|member| member == user))
        .map(|(_, gid, _)| gid)
}

/// To the kernel, an ID of all ones means "unchanged", which would leave the process root.
fn in_range(id: u32) -> Result<u32, UserError> {
    if id > MAX_ID {
        let text = id.to_string();
        return Err(UserError::OutOfRange { text });
    }
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts() -> Accounts {
        Accounts {
            passwd: "root:x:0:0:root:/root:/bin/sh\nweb:x:33:44::/srv:/bin/sh\nbroken\n".into(),
            group: "root:x:0:root\nwheel:x:10:root,web\nstaff:x:50:web\nempty:x:60:\n".into(),
        }
    }

    #[test]
    fn users_resolve_as_runc_does() {
        for (user, groups, expected) in [
            ("", &[][..], (0, 0, vec![0, 10])),
            ("web", &[], (33, 44, vec![44, 10, 50])),
            ("33", &[], (33, 44, vec![44, 10, 50])),
            ("web:staff", &[], (33, 50, vec![50])),
            ("web:7", &[], (33, 7, vec![7])),
            ("1000", &[], (1000, 0, vec![0])),
            (
                "1000:1000",
                &["staff", "60"],
                (1000, 1000, vec![1000, 50, 60]),
            ),
            ("web", &["44", "staff"], (33, 44, vec![44, 10, 50])),
        ] {
            let groups: Vec<String> = groups.iter().map(|g| (*g).to_owned()).collect();
            let resolved = resolve(&accounts(), user, &groups).unwrap();
            let found = (resolved.uid, resolved.gid, resolved.additional_gids);
            assert_eq!(found, expected, "{user}");
        }
    }

    #[test]
    fn unknown_names_and_wild_numbers_are_refused() {
        let none = Accounts::default();
        for (user, text) in [
            (
                "nobody",
                "unable to find user nobody: no matching entries in passwd file",
            ),
            (
                "0:wheel",
                "unable to find group wheel: no matching entries in group file",
            ),
            ("-1", "uids and gids must be in range 0-2147483647"),
            ("4294967295", "uids and gids must be in range 0-2147483647"),
        ] {
            assert_eq!(resolve(&none, user, &[]).unwrap_err().to_string(), text);
        }
        assert_eq!(resolve(&none, "", &[]).unwrap().uid, 0);
    }

    #[test]
    fn a_number_is_an_id_even_where_an_account_has_it_as_its_name() {
        let huge = "99999999999999999999";
        let image = Accounts {
            passwd: format!("1000:x:0:0\n{huge}:x:0:0\n0:x:5:5\nall:x:4294967295:1\n7up:x:8:9\n"),
            group: format!("1000:x:0:\n77:x:77:\n{huge}:x:0:\n"),
        };
        let ids = |user: &str| {
            let resolved = resolve(&image, user, &["77".to_owned()]).ok()?;
            Some((resolved.uid, resolved.gid, resolved.additional_gids))
        };
        assert_eq!(ids("1000:1000"), Some((1000, 1000, vec![77])));
        assert_eq!(ids("1000"), Some((1000, 0, vec![0, 77])));
        assert_eq!(ids("0"), Some((0, 0, vec![0, 77])));
        assert_eq!(ids("7up"), Some((8, 9, vec![9, 77])));
        let added = resolve(&image, "1:1", &["1000".to_owned()]).unwrap_err();
        assert!(added.to_string().starts_with("cannot add group 1000"));
        for refused in [huge, &format!("1:{huge}"), "all"] {
            assert_eq!(ids(refused), None, "{refused}");
        }
    }
}
