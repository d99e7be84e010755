//! The manual's files, its contents as the README's table has them, and its budget of words.

use std::{fs, path::Path};

use crate::{process, workspace};

/// The manual and all that it links to. The packages and the book keep this layout.
const FILES: [&str; 11] = [
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "docs",
    "examples",
    "packaging/image",
    "tests/COVERAGE.md",
];
pub(super) const GENERATED_BEGIN: &str = "<!-- Generated from the code. -->\n";
pub(super) const GENERATED_END: &str = "<!-- End of the generated part. -->\n";
/// The budget of the operators' pages, counted as by `wc -w`, without their generated parts.
const MAX_WORDS: usize = 45_000;

/// A page's path in the repository, and its text.
pub(super) type Page = (String, String);

/// Copies the manual of a checkout into a directory, which is created.
pub(crate) fn copy(checkout: &Path, into: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(into)?;
    let mut cp = process::command("cp");
    process::run(
        cp.current_dir(checkout)
            .args(["-RL", "--parents"])
            .args(FILES)
            .arg(into),
    )
}

/// The pages that match git's pathspecs.
pub(super) fn pages(pathspecs: &[&str]) -> anyhow::Result<Vec<Page>> {
    let mut git = process::command("git");
    let paths = process::output(
        git.args(["grep", "--untracked", "-l", "", "--"])
            .args(pathspecs),
    )?;
    let read = |path: &str| {
        Ok((
            path.to_owned(),
            fs::read_to_string(workspace::root().join(path))?,
        ))
    };
    paths.lines().map(read).collect()
}

/// The rows of the README's table of pages: each part's name, and its Markdown links.
pub(super) fn contents(readme: &str) -> impl Iterator<Item = (&str, &str)> {
    let table = readme
        .lines()
        .skip_while(|line| *line != "| part | pages |")
        .skip(2);
    table.map_while(|row| {
        row.strip_prefix("| ")?
            .strip_suffix(" |")?
            .split_once(" | ")
    })
}

/// Prints the manual's faults, and returns whether there are none.
pub(crate) fn check() -> anyhow::Result<bool> {
    let readme = fs::read_to_string(workspace::root().join("README.md"))?;
    let faults = faults(&readme, &pages(&["docs/*.md", ":!docs/internals"])?);
    for fault in &faults {
        println!("{fault}");
    }
    Ok(faults.is_empty())
}

fn faults(readme: &str, pages: &[Page]) -> Vec<String> {
    let is_listed = |path: &str| {
        contents(readme).any(|(part, links)| {
            path.starts_with(&format!("docs/{}/", part.to_lowercase()))
                && links.contains(&format!("({path})"))
        })
    };
    let unlisted = pages.iter().filter(|(path, _)| !is_listed(path));
    let words: usize = pages.iter().map(|(_, text)| written_words(text)).sum();
    unlisted
        .map(|(path, _)| format!("{path} is not in the README's row for its directory"))
        .chain(
            (words > MAX_WORDS)
                .then(|| format!("the manual has {words} words, and may have {MAX_WORDS}")),
        )
        .collect()
}

/// The text before and after a page's generated part.
pub(super) fn around_generated(page: &str) -> Option<[&str; 2]> {
    let (before, rest) = page.split_once(GENERATED_BEGIN)?;
    Some([before, rest.split_once(GENERATED_END)?.1])
}

fn written_words(page: &str) -> usize {
    let parts = around_generated(page).unwrap_or([page, ""]);
    parts.into_iter().flat_map(str::split_whitespace).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const README: &str =
        "| part | pages |\n|---|---|\n| Run | [A](docs/run/a.md), [B](docs/b.md) |\n";

    #[test]
    fn the_budget_counts_every_word_that_is_not_generated() {
        let full = "word ".repeat(MAX_WORDS) + GENERATED_BEGIN + "more " + GENERATED_END;
        let check = |text: String| faults(README, &[("docs/run/a.md".into(), text)]);
        assert_eq!(check(full.clone()), [""; 0]);
        assert_eq!(
            check(full + "one"),
            ["the manual has 45001 words, and may have 45000"]
        );
    }

    #[test]
    fn a_page_must_be_listed_in_the_row_of_its_directory() {
        for path in ["docs/b.md", "docs/run/c.md"] {
            let expected = format!("{path} is not in the README's row for its directory");
            assert_eq!(faults(README, &[(path.into(), String::new())]), [expected]);
        }
    }
}
