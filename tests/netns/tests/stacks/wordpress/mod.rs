//! WordPress with nginx, PHP-FPM, MariaDB and a backup job on three hosts. PHP writes an upload,
//! MariaDB lists it, nginx serves it, and the job saves it.

mod images;

use std::{fs, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{lab::Host, netns::run, wait};
use swarm_tests_netns::{Swarm, api};

use super::{FILES, settled};

const SITE: &str = "http://blog.test";
const MEDIA: &str = "/index.php?rest_route=/wp/v2/media";
/// The first start unpacks the images, copies WordPress and creates the database.
const TIMEOUT: Duration = Duration::from_mins(3);

struct Blog {
    swarm: Swarm,
    /// The ID and the text of each upload.
    uploads: Vec<(u64, String)>,
}

impl Blog {
    /// A request of a browser outside the swarm, through this host.
    fn request(&self, host: &Host, path: &str, flags: &[&str]) -> anyhow::Result<String> {
        let mut curl = self.swarm.lab.client().command("curl");
        curl.current_dir(self.swarm.lab.directory());
        curl.args("-sS --fail-with-body -m 50 --noproxy * -b cookies -c cookies".split(' '));
        curl.args(["--connect-to", &format!("::{}:8080", host.ip())]);
        run(curl.args(flags).arg(format!("{SITE}{path}")))
    }

    fn deploy(&self, tag: &str) -> Vec<settled::Task> {
        let mut client = self.swarm.manager().swarm_command();
        client.current_dir(FILES).env("TAG", tag);
        run(client.args("stack deploy --detach -c wordpress/stack.yml blog".split(' '))).unwrap();
        self.until_settled()
    }

    fn until_settled(&self) -> Vec<settled::Task> {
        let tasks = || settled::tasks(&self.swarm.lab, "blog");
        wait::until("the stack", TIMEOUT, tasks).unwrap()
    }

    /// Fills in the forms for the installation and the login.
    fn install(&self) {
        let (host, page) = (self.swarm.manager(), "/wp-admin/install.php");
        wait::until("the form", TIMEOUT, || self.request(host, page, &[])).unwrap();
        let form = "weblog_title=Blog&user_name=admin&admin_email=admin@blog.test\
            &admin_password=secret&admin_password2=secret";
        let reply = self.request(host, &format!("{page}?step=2"), &["-d", form]);
        let reply = reply.unwrap();
        assert!(reply.contains("Success!"), "{reply}");
        let login = ["-d", "log=admin&pwd=secret"];
        self.request(host, "/wp-login.php", &login).unwrap();
    }

    /// Uploads a further file, and downloads all so far through every host.
    fn check(&mut self, step: &str) -> anyhow::Result<()> {
        let hosts = self.swarm.lab.hosts();
        let mut nonce = String::new();
        for host in hosts {
            let ask = || self.request(host, "/wp-admin/admin-ajax.php?action=rest-nonce", &[]);
            nonce = wait::until(&format!("the site after {step}"), TIMEOUT, ask)?;
        }
        let text = format!("uploaded after {step}");
        let file = format!("file={text};filename=upload{}.txt", self.uploads.len());
        let flags = ["-H", &format!("X-WP-Nonce: {nonce}"), "-F", &file];
        let reply = self.request(&hosts[self.uploads.len() % hosts.len()], MEDIA, &flags)?;
        let id = serde_json::from_str::<Value>(&reply)?["id"].as_u64();
        self.uploads.push((id.context(reply)?, text));
        for host in hosts {
            for (id, text) in &self.uploads {
                let entry = self.request(host, &format!("{MEDIA}/{id}"), &[])?;
                let entry: Value = serde_json::from_str(&entry)?;
                let url = entry["source_url"].as_str().context("no URL")?;
                let served = self.request(host, url.trim_start_matches(SITE), &[])?;
                ensure!(served == *text, "after {step}, {url} has {served}");
            }
        }
        Ok(())
    }

    /// The contents of each archive at the home of the backups.
    fn backups(&self) -> anyhow::Result<Vec<String>> {
        let record = api::get(self.swarm.manager(), "/swarm.v1/volumes/blog_backups")?;
        let mut hosts = self.swarm.lab.hosts().iter();
        let home = hosts.find(|host| record["Home"] == host.name());
        let volume = api::get(home.context(record)?, "/volumes/blog_backups")?;
        fs::read_dir(volume["Mountpoint"].as_str().context("no path")?)?
            .map(|archive| run(Command::new("tar").arg("-xOf").arg(archive?.path())))
            .collect()
    }
}

#[test]
fn wordpress_serves_its_uploads_through_every_host_after_an_update_and_a_crash_of_each_task() {
    let mut blog = Blog {
        swarm: Swarm::up(3).unwrap(),
        uploads: Vec::new(),
    };
    images::push(&blog.swarm.lab).unwrap();
    let first = blog.deploy("1");
    blog.install();
    blog.check("the installation").unwrap();

    let updated = blog.deploy("2");
    assert!(updated.iter().all(|it| !first.contains(it)), "{updated:?}");
    blog.check("an update").unwrap();

    for name in ["db.1", "nginx.1", "php.1"] {
        let before = blog.until_settled();
        let victim = before.iter().find(|task| task.name == name).unwrap();
        victim.crash(&blog.swarm.lab).unwrap();
        let after = blog.until_settled();
        let replaced: Vec<_> = before.iter().filter(|it| !after.contains(it)).collect();
        assert_eq!(replaced, [victim]);
        blog.check(&format!("a crash of {name}")).unwrap();
    }

    let back_up = "service update --detach --force blog_backup";
    blog.swarm.run(back_up).unwrap();
    blog.until_settled();
    let has_all_rows_and_files = |archive: &String| {
        let mut uploads = blog.uploads.iter().enumerate();
        uploads.all(|(number, (_, text))| {
            archive.contains(&format!("upload{number}.txt")) && archive.contains(text)
        })
    };
    let backups = blog.backups().unwrap();
    assert_eq!(backups.len(), 3, "one archive for each run of the job");
    assert!(backups.iter().any(has_all_rows_and_files));
}
