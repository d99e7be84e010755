//! Python packages that tests use. They are kept below `target/`, not installed on the machine.

use std::fs;

use crate::{
    process::{self, command},
    workspace,
};

/// `python-with-NAME` on the tests' `PATH` runs Python with the packages.
const ENVIRONMENTS: [(&str, &str); 4] = [
    ("docker-plugin", "docker-plugin-api==0.4 flask==3.1.3"),
    ("moto", "moto==5.2.7 flask==3.1.3 flask-cors==6.0.5"),
    ("testcontainers", "testcontainers==4.15.0 docker==7.1.0"),
    // This release has community.docker 4.8.5.
    (
        "ansible",
        "ansible==12.3.0 ansible-core==2.19.5 docker==7.1.0",
    ),
];

pub(super) fn ensure() -> anyhow::Result<()> {
    for (name, requirements) in ENVIRONMENTS {
        let launcher = workspace::tool(&format!("python-with-{name}"))?;
        if launcher.exists() {
            continue;
        }
        println!("fetching {requirements} into target/tools");
        let directory = format!("python-{name}");
        let mut pip = command("python3");
        pip.args("-m pip install --quiet --upgrade --no-compile --target".split(' '));
        pip.arg(workspace::tools().join(&directory));
        process::output(pip.args(requirements.split(' ')))?;
        let script =
            format!("#!/bin/sh\nPYTHONPATH=${{0%/*}}/../{directory} exec python3 \"$@\"\n");
        fs::write(&launcher, script)?;
        process::output(command("chmod").arg("+x").arg(launcher))?;
    }
    Ok(())
}
