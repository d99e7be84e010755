//! WordPress: its images, and an administrator's browser.

mod images;

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{
    lab::Lab,
    netns::{Netns, run},
    wait,
};

pub use self::images::push_images;

pub const SITE: &str = "http://blog.test";
/// The REST route of uploads.
pub const MEDIA: &str = "/index.php?rest_route=/wp/v2/media";
/// The first start unpacks the images, copies WordPress and creates the database.
pub const START_TIMEOUT: Duration = Duration::from_mins(3);

/// A browser outside the swarm. All browsers of a lab share their cookies.
#[derive(Debug, Clone)]
pub struct Browser {
    client: Netns,
    directory: PathBuf,
    server: SocketAddr,
}

impl Browser {
    /// A browser that finds [`SITE`] at `server`.
    pub fn new(lab: &Lab, server: impl Into<SocketAddr>) -> Self {
        Self {
            client: lab.client(),
            directory: lab.directory().to_owned(),
            server: server.into(),
        }
    }

    /// Requests a URL from the server, whatever its host name. `flags` are curl's.
    pub fn request(&self, url: &str, flags: &[&str]) -> anyhow::Result<String> {
        let mut curl = self.client.command("curl");
        curl.current_dir(&self.directory);
        curl.args(
            "-sS --fail-with-body --connect-timeout 5 -m 50 --noproxy * -b cookies".split(' '),
        );
        curl.args(["--connect-to", &format!("::{}", self.server)]);
        run(curl.args(flags).arg(url))
    }

    /// Fills in the forms for the installation and the login.
    pub fn install(&self) -> anyhow::Result<()> {
        let page = format!("{SITE}/wp-admin/install.php");
        wait::until("the form", START_TIMEOUT, || self.request(&page, &[]))?;
        let form = "weblog_title=Blog&user_name=admin&admin_email=admin@blog.test\
            &admin_password=secret&admin_password2=secret";
        let reply = self.request(&format!("{page}?step=2"), &["-d", form])?;
        ensure!(reply.contains("Success!"), "{reply}");
        let login = ["-c", "cookies", "-d", "log=admin&pwd=secret"];
        self.request(&format!("{SITE}/wp-login.php"), &login)
            .map(drop)
    }

    /// The token that a change through the REST API needs.
    pub fn nonce(&self) -> anyhow::Result<String> {
        self.request(
            &format!("{SITE}/wp-admin/admin-ajax.php?action=rest-nonce"),
            &[],
        )
    }

    /// Uploads the file `uploadNUMBER.txt`, and returns its ID.
    pub fn upload(&self, number: u64, text: &str) -> anyhow::Result<u64> {
        let file = format!("file={text};filename=upload{number}.txt");
        let flags = ["-H", &format!("X-WP-Nonce: {}", self.nonce()?), "-F", &file];
        let reply = self.request(&format!("{SITE}{MEDIA}"), &flags)?;
        let id = serde_json::from_str::<Value>(&reply)?["id"].as_u64();
        id.context(reply)
    }

    /// Looks an upload up in the database, and returns the text that the web server has for it.
    pub fn download(&self, id: u64) -> anyhow::Result<String> {
        let entry = self.request(&format!("{SITE}{MEDIA}/{id}"), &[])?;
        let entry: Value = serde_json::from_str(&entry)?;
        let url = entry["source_url"].as_str().context("no URL")?;
        self.request(url, &[])
    }
}
