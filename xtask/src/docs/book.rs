//! `cargo xtask book`: the manual as an mdBook with search, in `target/book/html`.

use std::{fs, path::PathBuf};

use super::manual::{self, Page};
use crate::{
    process,
    setup::{self, Need},
    workspace,
};

/// The default preprocessors rename each README.md, but not the links to it.
const CONFIG: &str = r#"[book]
title = "Swarm on eBPF"

[build]
build-dir = "html"
create-missing = false
use-default-preprocessors = false

[output.html]
no-section-label = true
smart-punctuation = false
"#;

pub(crate) fn run() -> anyhow::Result<()> {
    setup::run(&[Need::Book])?;
    println!("{}", build()?.display());
    Ok(())
}

/// Returns the book's first page. Needs [`Need::Book`].
pub(crate) fn build() -> anyhow::Result<PathBuf> {
    let book = workspace::target().join("book");
    if book.exists() {
        fs::remove_dir_all(&book)?;
    }
    let source = book.join("src");
    manual::copy(workspace::root(), &source)?;
    let readme = fs::read_to_string(source.join("README.md"))?;
    let internals = manual::pages(&["docs/internals/*.md", "tests/COVERAGE.md"])?;
    fs::write(source.join("SUMMARY.md"), summary(&readme, &internals))?;
    fs::write(book.join("book.toml"), CONFIG)?;
    process::output(process::command("mdbook-mermaid").arg("install").arg(&book))?;
    process::output(process::command("mdbook").arg("build").arg(&book))?;
    Ok(book.join("html/index.html"))
}

fn summary(readme: &str, internals: &[Page]) -> String {
    let mut lines = vec!["# Summary\n\n[Introduction](README.md)".to_owned()];
    for (part, links) in manual::contents(readme) {
        lines.push(format!(
            "\n# {part}\n\n- {}",
            links.replace("), [", ")\n- [")
        ));
    }
    lines.push("\n# Internals\n".to_owned());
    for (path, text) in internals {
        let title = text.lines().next().unwrap_or(path).trim_start_matches("# ");
        lines.push(format!("- [{title}]({path})"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_book_has_the_parts_of_the_readme_and_then_the_internals() {
        let readme =
            "| x | y |\n\n| part | pages |\n|-|-|\n| Run | [A, B](a), [C](c) |\n\n| x | y |";
        assert_eq!(
            summary(readme, &[("d".into(), "# D\n\nText".into())]),
            "# Summary\n\n[Introduction](README.md)\n\n# Run\n\n- [A, B](a)\n- [C](c)\n\n\
             # Internals\n\n- [D](d)"
        );
    }
}
