//! Checks the Markdown pages against the repository: their links lead somewhere, and the source
//! paths and tests that they name exist. Only the pages below `tests/` may name tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use crate::{process, workspace};

/// Endings by which a text in backticks is taken for a file of the repository.
const SOURCE_ENDINGS: [&str; 3] = [".rs", ".proto", ".md"];

/// What the pages are compared with. Paths are relative to the repository's root.
#[derive(Default)]
struct Repository {
    /// Files and directories.
    paths: BTreeSet<String>,
    tests: BTreeSet<String>,
    /// The text of each Markdown page.
    pages: BTreeMap<String, String>,
}

/// Prints every fault of a page; whether there is none.
pub(crate) fn check() -> anyhow::Result<bool> {
    let arguments = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let files = process::output(process::command("git").args(arguments))?;
    let mut repository = Repository::default();
    for name in files.lines() {
        let path = workspace::root().join(name);
        // A file that was deleted and not committed yet is still listed.
        if path.is_file() {
            repository.add(name, &String::from_utf8_lossy(&fs::read(path)?));
        }
    }
    let faults = repository.faults();
    for fault in &faults {
        println!("{fault}");
    }
    Ok(faults.is_empty())
}

impl Repository {
    fn add(&mut self, file: &str, text: &str) {
        let directories = file.match_indices('/').filter_map(|(at, _)| file.get(..at));
        self.paths
            .extend(directories.chain([file]).map(str::to_owned));
        match file.rsplit_once('.') {
            Some((_, "rs")) => self.tests.extend(tests_in(text).map(str::to_owned)),
            Some((_, "md")) => self.pages.extend([(file.to_owned(), text.to_owned())]),
            _ => {}
        }
    }

    fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (page, text) in &self.pages {
            let prose = prose(text);
            for link in links_in(&prose).filter(|link| !self.has_target(page, link)) {
                faults.push(format!("{page} links to {link}, which does not exist"));
            }
            for path in code_in(&prose).filter(|code| self.is_missing_path(code)) {
                faults.push(format!("{page} names {path}, which does not exist"));
            }
            if page.starts_with("tests/") {
                let names = code_in(&prose).filter_map(|code| code.rsplit("::").next());
                for test in names.filter(|name| is_sentence(name) && !self.tests.contains(*name)) {
                    faults.push(format!("{page} names the unknown test {test}"));
                }
            } else {
                let words = text.split(|letter| !is_name(letter));
                for test in words.filter(|word| is_sentence(word) && self.tests.contains(*word)) {
                    faults.push(format!(
                        "{page} names the test {test}: move it to tests/COVERAGE.md"
                    ));
                }
            }
        }
        faults
    }

    /// Whether the file of a relative link exists, and its heading if the link has a fragment.
    fn has_target(&self, page: &str, link: &str) -> bool {
        let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
        let Some(target) = resolve(page, file) else {
            return false;
        };
        match self.pages.get(&target) {
            Some(text) if !fragment.is_empty() => anchors_in(&prose(text)).any(|it| it == fragment),
            _ => self.paths.contains(&target),
        }
    }

    /// Whether a text in backticks looks like a path of the repository and is none. A page may
    /// leave out the first directories of a path.
    fn is_missing_path(&self, code: &str) -> bool {
        let is_plain = |letter| is_name(letter) || "-./".contains(letter);
        let is_placeholder = |part: &str| part.chars().all(|letter| letter.is_ascii_uppercase());
        let path = code.trim_end_matches('/');
        if SOURCE_ENDINGS.contains(&path)
            || !path.chars().all(is_plain)
            || path.split('/').any(is_placeholder)
        {
            return false;
        }
        let is_source = SOURCE_ENDINGS.iter().any(|ending| path.ends_with(ending));
        let is_rooted = code
            .split_once('/')
            .is_some_and(|(first, _)| self.paths.contains(first));
        let ending = format!("/{path}");
        (is_source || is_rooted)
            && !self.paths.contains(path)
            && !self.paths.iter().any(|known| known.ends_with(&ending))
    }
}

/// The path that a link of `page` leads to, unless it is outside the repository.
fn resolve(page: &str, file: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    if !file.is_empty() {
        parts.pop();
    }
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().checked_sub(1)?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// The first function after each `#[test]` and `#[tokio::test]`.
fn tests_in(source: &str) -> impl Iterator<Item = &str> {
    ["#[test]", "#[tokio::test"]
        .into_iter()
        .flat_map(move |attribute| source.split(attribute).skip(1))
        .filter_map(|rest| rest.split_once("fn "))
        .filter_map(|(_, rest)| rest.split(|letter| !is_name(letter)).next())
}

/// A page without its fenced blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

fn code_in(prose: &str) -> impl Iterator<Item = &str> {
    prose.split('`').skip(1).step_by(2)
}

/// The targets of relative links.
fn links_in(prose: &str) -> impl Iterator<Item = &str> {
    let outside_code = prose.split('`').step_by(2);
    outside_code
        .flat_map(|text| text.split("](").skip(1))
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
}

/// The fragments by which GitHub links to the headings.
fn anchors_in(prose: &str) -> impl Iterator<Item = String> {
    let headings = prose.lines().filter(|line| line.starts_with('#'));
    headings.map(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        title
            .replace(' ', "-")
            .replace(|letter| !is_name(letter) && letter != '-', "")
    })
}

/// Test names are sentences: lower-case names with at least three underscores.
fn is_sentence(name: &str) -> bool {
    let is_lower = |letter: char| is_name(letter) && !letter.is_ascii_uppercase();
    name.chars().all(is_lower) && name.matches('_').count() >= 3
}

fn is_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "fn not_a_test_here() {}\n#[test]\nfn a_node_can_leave() {}\n\
        #[tokio::test(start_paused = true)]\nasync fn a_node_can_join() {}";

    /// The faults of one page in a small repository.
    fn faults(page: &str, text: &str) -> Vec<String> {
        let mut repository = Repository::default();
        repository.add("core/src/node.rs", SOURCE);
        repository.add("README.md", "# The `node ls` table\n```sh\n# comment\n```");
        repository.add(page, text);
        repository.faults()
    }

    #[test]
    fn links_need_their_file_and_their_heading() {
        let good = "# Own\n[a](../README.md#the-node-ls-table) [`b`](#own) [c](../core/) \
            [d](https://example.org/x.md) `[e](code.md)`\n```\n[f](block.md)\n```";
        assert_eq!(faults("manual/a.md", good), [""; 0]);
        for link in ["README.md", "../../README.md", "../README.md#comment", "#x"] {
            assert_eq!(
                faults("manual/a.md", &format!("[`text`]({link})")),
                [format!("manual/a.md links to {link}, which does not exist")]
            );
        }
    }

    #[test]
    fn source_paths_exist_in_full_or_by_their_last_parts() {
        let good = "`core/src/node.rs` `src/node.rs` `core/src/` `core/VERSION/x` `core/*.rs` \
            `/etc/core/x.md` `node.json` `53/udp` `.rs`";
        assert_eq!(faults("a.md", good), [""; 0]);
        for path in ["core/node.rs", "ode.rs", "core/tests/", "gone.md"] {
            assert_eq!(
                faults("a.md", &format!("`{path}`")),
                [format!("a.md names {path}, which does not exist")]
            );
        }
    }

    #[test]
    fn a_page_below_tests_names_only_tests_that_exist() {
        let page = "`roles::a_node_can_leave` `a_node_can_join` `not_a_test_here` \
            `node_rm` `SWARM_A_B_C` `--a_b_c_d x` not_one_of_them";
        assert_eq!(
            faults("tests/a.md", page),
            ["tests/a.md names the unknown test not_a_test_here"]
        );
    }

    #[test]
    fn other_pages_name_no_tests() {
        let page = "`a_metric_in_total` `not_a_test_here`\n```\ncargo test a_node_can_join\n```";
        assert_eq!(
            faults("a.md", page),
            ["a.md names the test a_node_can_join: move it to tests/COVERAGE.md"]
        );
    }
}
