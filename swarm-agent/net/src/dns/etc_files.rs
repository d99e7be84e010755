//! The contents of `/etc/hosts` and `/etc/resolv.conf`, which the executor writes and mounts into
//! every container. Values are split into words, so that none of them can begin another line.

use std::{fmt, fs, net::IpAddr, path::Path};

use crate::dns::RESOLVER_ADDRESS;

const LOOPBACK_NAMES: &str = "127.0.0.1\tlocalhost\n\
                              ::1\tlocalhost ip6-localhost ip6-loopback\n\
                              fe00::\tip6-localnet\n\
                              ff00::\tip6-mcastprefix\n\
                              ff02::1\tip6-allnodes\n\
                              ff02::2\tip6-allrouters\n";

/// `/etc/hosts`: the loopback names, the `--host` entries in order, and the task's own addresses.
/// A hostname with a domain is listed without it as well.
pub fn hosts(hostname: &str, own: &[IpAddr], extra: &[(IpAddr, String)]) -> String {
    let names = match hostname.split_once('.') {
        Some((short, _domain)) => format!("{hostname} {short}"),
        None => hostname.to_owned(),
    };
    let own: Vec<_> = own.iter().map(|own| (*own, names.clone())).collect();
    [LOOPBACK_NAMES, &host_lines(extra), &host_lines(&own)].concat()
}

/// One line of `/etc/hosts` for each address and its names.
pub fn host_lines(entries: &[(IpAddr, String)]) -> String {
    let line = |(address, names): &(IpAddr, String)| {
        let names: Vec<&str> = names.split_whitespace().collect();
        [&address.to_string(), "\t", &names.join(" "), "\n"].concat()
    };
    entries.iter().map(line).collect()
}

/// The settings of a resolv.conf(5). `Display` writes the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvConf {
    pub nameservers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl ResolvConf {
    /// A file that cannot be read is empty for the host's processes as well.
    pub fn read(file: &Path) -> Self {
        Self::parse(&String::from_utf8_lossy(
            &fs::read(file).unwrap_or_default(),
        ))
    }

    /// The last `search` or `domain` line counts, and all `options` lines do.
    pub fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines() {
            let settings = line.split(['#', ';']).next().unwrap_or_default();
            let mut words = settings.split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => found.nameservers.extend(words.next()),
                Some("search" | "domain") => found.search = words.collect(),
                Some("options") => found.options.extend(words),
                Some(_) | None => {}
            }
        }
        found
    }

    /// Each of a service's lists that is not empty replaces the host's.
    pub fn overridden(self, nameservers: &[String], search: &[String], options: &[String]) -> Self {
        let choose = |own: &[String], of_host| {
            let words = own.iter().flat_map(|value| value.split_whitespace());
            let words: Vec<String> = words.map(str::to_owned).collect();
            if words.is_empty() { of_host } else { words }
        };
        Self {
            nameservers: choose(nameservers, self.nameservers),
            search: choose(search, self.search),
            options: choose(options, self.options),
        }
    }

    /// With the task's resolver as the only server. Unless `ndots` is set, the swarm's names are
    /// looked up before the search domains are tried.
    pub fn through_resolver(mut self) -> Self {
        self.nameservers = vec![RESOLVER_ADDRESS.to_string()];
        if !self.options.iter().any(|word| word.starts_with("ndots:")) {
            self.options.push("ndots:0".to_owned());
        }
        self
    }
}

impl fmt::Display for ResolvConf {
    fn fmt(&self, file: &mut fmt::Formatter<'_>) -> fmt::Result {
        for server in &self.nameservers {
            writeln!(file, "nameserver {server}")?;
        }
        // A lone dot stands for no search domain.
        let search = self.search.iter().filter(|domain| *domain != ".");
        let search: Vec<String> = search.cloned().collect();
        for (keyword, words) in [("search", &search), ("options", &self.options)] {
            if !words.is_empty() {
                writeln!(file, "{keyword} {}", words.join(" "))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_HOST: &str = "# comment\ndomain old.example\nnameserver 10.0.0.1\n nameserver  ::1 # b\n\
                           search a.example b.example ; c\noptions rotate\r\noptions timeout:1\n";

    fn overridden(lists: [&[&str]; 3]) -> ResolvConf {
        let owned = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        let [servers, search, options]: [Vec<String>; 3] = lists.map(owned);
        ResolvConf::parse(OF_HOST).overridden(&servers, &search, &options)
    }

    #[test]
    fn a_task_has_the_hosts_settings_unless_its_service_has_others() {
        let cases: [([&[&str]; 3], _); 4] = [
            (
                [&[], &[""], &[]],
                "nameserver 10.0.0.1\nnameserver ::1\nsearch a.example b.example\n\
                 options rotate timeout:1\n",
            ),
            (
                [&["192.0.2.1", "192.0.2.2"], &["c.example"], &["ndots:2"]],
                "nameserver 192.0.2.1\nnameserver 192.0.2.2\nsearch c.example\noptions ndots:2\n",
            ),
            (
                [&["192.0.2.1"], &["."], &[]],
                "nameserver 192.0.2.1\noptions rotate timeout:1\n",
            ),
            (
                [&["192.0.2.1"], &["a\nnameserver ::2"], &["x\ny"]],
                "nameserver 192.0.2.1\nsearch a nameserver ::2\noptions x y\n",
            ),
        ];
        for (lists, expected) in cases {
            assert_eq!(overridden(lists).to_string(), expected);
        }
    }

    #[test]
    fn the_resolver_replaces_the_servers_and_keeps_the_rest() {
        let through = |lists| overridden(lists).through_resolver().to_string();
        assert_eq!(
            through([&[], &[], &[]]),
            "nameserver 127.0.0.11\nsearch a.example b.example\noptions rotate timeout:1 ndots:0\n"
        );
        assert_eq!(
            through([&["192.0.2.1"], &["."], &["ndots:2"]]),
            "nameserver 127.0.0.11\noptions ndots:2\n"
        );
    }

    #[test]
    fn hosts_ends_with_the_tasks_own_addresses() {
        let own = ["10.0.1.3".parse().unwrap()];
        let extra = [("192.0.2.7".parse().unwrap(), "db\nsql".to_owned())];
        for (hostname, names) in [("web1", "web1"), ("mx.example.org", "mx.example.org mx")] {
            let expected = format!("{LOOPBACK_NAMES}192.0.2.7\tdb sql\n10.0.1.3\t{names}\n");
            assert_eq!(hosts(hostname, &own, &extra), expected);
        }
    }
}
