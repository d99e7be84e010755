//! WordPress with nginx, PHP-FPM, MariaDB and a backup job on three hosts. PHP writes an upload,
//! MariaDB lists it, nginx serves it, and the job saves it.

use std::{fs, process::Command};

use anyhow::{Context as _, ensure};
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{
    Swarm, api,
    wordpress::{self, Browser, START_TIMEOUT as TIMEOUT},
};

use super::{FILES, settled};

pub(super) struct Blog {
    pub(super) swarm: Swarm,
    /// The ID and the text of each upload.
    uploads: Vec<(u64, String)>,
}

impl Blog {
    /// Deploys the images with the tag `1`, installs WordPress, and uploads a first file.
    pub(super) fn install(swarm: Swarm) -> anyhow::Result<Self> {
        wordpress::push_images(&swarm.lab)?;
        let mut blog = Self {
            swarm,
            uploads: Vec::new(),
        };

        blog.deploy("1");
        blog.browsers()[0].install()?;
        blog.check("the installation")?;
        Ok(blog)
    }

    /// The ID and the text of the first upload.
    pub(super) fn first_upload(&self) -> (u64, String) {
        self.uploads[0].clone()
    }

    /// A browser for each host.
    pub(super) fn browsers(&self) -> Vec<Browser> {
        let (lab, hosts) = (&self.swarm.lab, self.swarm.lab.hosts().iter());
        hosts.map(|it| Browser::new(lab, (it.ip(), 8080))).collect()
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

    /// Uploads a further file, and downloads all so far through every host.
    pub(super) fn check(&mut self, step: &str) -> anyhow::Result<()> {
        let browsers = self.browsers();
        for browser in &browsers {
            wait::until(&format!("the site after {step}"), TIMEOUT, || {
                browser.nonce()
            })?;
        }
        let (number, text) = (self.uploads.len(), format!("uploaded after {step}"));
        let id = browsers[number % browsers.len()].upload(number.try_into()?, &text)?;
        self.uploads.push((id, text));
        for browser in &browsers {
            for (id, text) in &self.uploads {
                let served = browser.download(*id)?;
                ensure!(served == *text, "after {step}, upload {id} has {served}");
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
    let mut blog = Blog::install(Swarm::up(3).unwrap()).unwrap();
    let first = blog.until_settled();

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
