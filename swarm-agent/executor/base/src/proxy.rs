//! Which proxy a request takes. The rules are those of Go's `net/http`, so that the variables of a
//! host that ran Docker keep their meaning. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use url::Url;

/// The proxies of the environment. Their URLs may contain passwords.
#[derive(Clone, Default, derive_more::Debug)]
pub struct Proxies {
    #[debug(skip)]
    http: Option<String>,
    #[debug(skip)]
    https: Option<String>,
    no_proxy: String,
}

impl Proxies {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`, or their lower-case forms.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| {
            let values = [variable(name), variable(&name.to_lowercase())];
            values.into_iter().flatten().find(|value| !value.is_empty())
        };
        Self {
            http: get("HTTP_PROXY").or_else(|| get("ALL_PROXY")),
            https: get("HTTPS_PROXY").or_else(|| get("ALL_PROXY")),
            no_proxy: get("NO_PROXY").unwrap_or_default().to_lowercase(),
        }
    }

    /// `None`: the request goes directly. The error is for a variable that is needed and unusable.
    pub fn for_url(&self, url: &Url) -> Result<Option<Url>, String> {
        let proxy = match url.scheme() {
            "https" => &self.https,
            _ => &self.http,
        };
        let Some(proxy) = proxy.as_deref().filter(|_| !self.is_exempt(url)) else {
            return Ok(None);
        };
        let scheme = if proxy.contains("://") { "" } else { "http://" };
        match Url::parse(&format!("{scheme}{}", proxy.trim())) {
            Ok(proxy) if matches!(proxy.scheme(), "http" | "https") => Ok(Some(proxy)),
            Ok(_) | Err(_) => Err(format!(
                "the agent's {}_PROXY is not an http:// or https:// URL",
                url.scheme().to_uppercase()
            )),
        }
    }

    fn is_exempt(&self, url: &Url) -> bool {
        let host = bare_host(url);
        let port = url.port_or_known_default().unwrap_or_default();
        let mut entries = self.no_proxy.split(',').map(str::trim);
        host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
            || entries.any(|entry| covers(entry, host, port))
    }
}

/// The host without the brackets of an IPv6 address.
pub fn bare_host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Whether an entry of `NO_PROXY` covers a server. Names are not resolved for this.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let ip = host.parse::<IpAddr>().ok();
    if entry == "*" {
        return true;
    }
    if let Ok(subnet) = entry.parse::<IpNet>() {
        return ip.is_some_and(|ip| subnet.contains(&ip));
    }
    let name = match entry.rsplit_once(':') {
        Some((name, listed)) if entry.parse::<IpAddr>().is_err() && !entry.ends_with(']') => {
            if listed.parse() != Ok(port) {
                return false;
            }
            name
        }
        Some(_) | None => entry,
    };
    if ip.is_some() {
        return name.trim_matches(['[', ']']).parse().ok() == ip;
    }
    match name.strip_prefix("*.").or_else(|| name.strip_prefix('.')) {
        Some(parent) => host.ends_with(&format!(".{parent}")),
        None => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, String> {
        let proxies = Proxies::from_variables(|name| {
            let found = variables.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        });
        assert!(!format!("{proxies:?}").contains("secret"));
        let found = proxies.for_url(&url.parse().unwrap())?;
        Ok(found.map(String::from))
    }

    #[test]
    fn no_proxy_has_gos_rules() {
        for (no_proxy, server, is_direct) in [
            ("", "r.corp", false),
            ("", "localhost:5000", true),
            ("", "127.0.0.9:5000", true),
            ("", "[::1]", true),
            ("*", "r.corp", true),
            ("a, CORP ,", "r.corp", true),
            ("corp", "corp", true),
            ("corp", "mycorp", false),
            (".corp", "r.corp", true),
            (".corp", "corp", false),
            ("*.corp", "a.r.corp", true),
            ("*.corp", "corp", false),
            ("r.corp:5000", "r.corp:5000", true),
            ("r.corp:5000", "r.corp", false),
            ("r.corp:443", "r.corp", true),
            ("10.0.0.0/8", "10.1.2.3:5000", true),
            ("10.0.0.0/8", "11.1.2.3", false),
            ("10.1.2.3", "10.1.2.3:5000", true),
            ("10.1.2.3:80", "10.1.2.3:5000", false),
            ("2.3", "10.1.2.3", false),
            ("fd00::1", "[fd00::1]:5000", true),
            ("[fd00::1]:5000", "[fd00::1]:5000", true),
            ("fd00::/8", "[fd00::1]", true),
        ] {
            let variables = [("https_proxy", "p:3128"), ("NO_PROXY", no_proxy)];
            let expected = (!is_direct).then(|| "http://p:3128/".to_owned());
            let found = proxy(&variables, &format!("https://{server}/v2/"));
            assert_eq!(found, Ok(expected), "{no_proxy} {server}");
        }
    }

    #[test]
    fn each_scheme_has_its_own_proxy() {
        let both = [("HTTP_PROXY", "http://u:secret@a"), ("http_proxy", "b")];
        let first = Some("http://u:secret@a/".to_owned());
        assert_eq!(proxy(&both, "http://r/"), Ok(first));
        assert_eq!(proxy(&both, "https://r/"), Ok(None));
        let all = [("HTTPS_PROXY", ""), ("ALL_PROXY", "c")];
        assert_eq!(proxy(&all, "https://r/"), Ok(Some("http://c/".to_owned())));
        let error = "the agent's HTTPS_PROXY is not an http:// or https:// URL";
        let socks = [("HTTPS_PROXY", "socks5://s")];
        assert_eq!(proxy(&socks, "https://r/"), Err(error.to_owned()));
    }
}
