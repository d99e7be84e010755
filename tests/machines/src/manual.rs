//! The commands of the manual. A shell block is marked by `<!-- tested: NAME -->` on the line
//! before it, and runs as it stands, except for the placeholders that its scenario replaces.

use anyhow::Context as _;

const PAGES: [&str; 3] = [
    include_str!("../../../docs/start/install.md"),
    include_str!("../../../docs/start/getting-started.md"),
    include_str!("../../../docs/start/migrating.md"),
];

/// The manager's address in the manual.
pub(crate) const MANAGER: &str = "192.0.2.11";
/// The worker's address in the manual.
pub(crate) const WORKER: &str = "192.0.2.12";

pub(crate) fn block(name: &str) -> anyhow::Result<&'static str> {
    let start = format!("<!-- tested: {name} -->\n```sh\n");
    let found = PAGES.iter().find_map(|page| page.split_once(&start));
    let block = found.and_then(|(_, rest)| rest.split_once("```"));
    let (commands, _) = block.with_context(|| format!("the manual has no block `{name}`"))?;
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each block that a scenario runs, with something that the scenario relies on.
    const USED: [(&str, &str); 22] = [
        ("deb", "apt install ./swarm_*.deb"),
        ("check", "swarm-agent check"),
        ("options", "SWARM_INGRESS_HOOK=xdp"),
        ("group", "deploy"),
        ("remove", "swarm leave"),
        ("purge", "apt purge"),
        ("erase", "/var/lib/swarm"),
        ("init", "swarm init"),
        ("join", "--token TOKEN 192.0.2.11:2377"),
        ("nodes", "node ls"),
        ("service", "--name web"),
        ("request", "http://192.0.2.12:8080"),
        ("application", "--name psql"),
        ("update", "nginx:1.29"),
        ("beside-init", "192.0.2.11:2378"),
        ("beside-join", "--token TOKEN 192.0.2.11:2378"),
        ("import", "--dry-run"),
        ("move", "--stack shop"),
        ("undo", "--undo"),
        ("leave-docker", "docker swarm leave"),
        ("usual-data-port", "4789"),
        ("usual-manager-port", "--force-new-cluster"),
    ];

    #[test]
    fn the_marked_blocks_of_the_manual_are_those_that_the_scenarios_run() {
        let parts = PAGES
            .iter()
            .flat_map(|page| page.split("<!-- tested: ").skip(1));
        let marked: Vec<_> = parts.filter_map(|rest| rest.split(' ').next()).collect();
        assert_eq!(marked, USED.map(|(name, _)| name));
        for (name, words) in USED {
            let commands = block(name).unwrap();
            assert!(commands.contains(words), "{name}: {commands}");
        }
    }

    #[test]
    fn a_block_ends_at_its_fence_and_a_missing_one_is_named() {
        assert_eq!(block("check").unwrap(), "swarm-agent check\n");
        let error = block("nothing").unwrap_err().to_string();
        assert_eq!(error, "the manual has no block `nothing`");
    }
}
