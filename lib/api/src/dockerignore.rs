//! `.dockerignore`: which files stay out of a build context.

use regex::Regex;

/// The patterns of a file. The last one that matches a path or a directory above it decides.
#[derive(Debug, Default)]
pub struct Ignore(Vec<Pattern>);

#[derive(Debug)]
struct Pattern {
    /// Whether the line begins with `!`.
    is_exception: bool,
    regex: Regex,
    /// The text before the first wildcard.
    prefix: String,
}

impl Ignore {
    /// Parses a file's text. The error names the pattern.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let lines = lines.map(str::trim).filter(|line| !line.is_empty());
        let pattern =
            |line| Pattern::parse(line).ok_or_else(|| format!("invalid pattern {line:?}"));
        lines.map(pattern).collect::<Result<_, _>>().map(Self)
    }

    /// Adds an exception for one path.
    pub fn keep(&mut self, path: &str) {
        let regex = Regex::new(&format!("^{}$", regex::escape(path)));
        self.0.extend(regex.map(|regex| Pattern {
            is_exception: true,
            regex,
            prefix: path.to_owned(),
        }));
    }

    /// Whether a path stays out. It is relative to the context, without `./`.
    pub fn excludes(&self, path: &str) -> bool {
        let last = self.0.iter().rfind(|pattern| pattern.regex.is_match(path));
        last.is_some_and(|pattern| !pattern.is_exception)
    }

    /// Whether an exception can match something in a directory.
    pub fn may_keep_below(&self, directory: &str) -> bool {
        let directory = format!("{directory}/");
        let mut exceptions = self.0.iter().filter(|pattern| pattern.is_exception);
        exceptions.any(|it| it.prefix.starts_with(&directory) || directory.starts_with(&it.prefix))
    }
}

impl Pattern {
    fn parse(line: &str) -> Option<Self> {
        let exception = line.strip_prefix('!').map(str::trim);
        let glob = Some(exception.unwrap_or(line)).filter(|glob| !glob.is_empty())?;
        let mut parts = Vec::new();
        for part in glob.split('/') {
            match part {
                "" | "." => {}
                ".." if parts.last().is_some_and(|last| *last != "..") => _ = parts.pop(),
                _ => parts.push(part),
            }
        }
        let glob = &parts.join("/");
        Some(Self {
            is_exception: exception.is_some(),
            regex: Regex::new(&format!("(?s)^{}(/.*)?$", translate(glob)?)).ok()?,
            prefix: glob.split(['*', '?', '[', '\\']).next()?.to_owned(),
        })
    }
}

/// The regular expression of a pattern of Go's `filepath.Match`, in which `**` also matches any
/// number of directories.
fn translate(glob: &str) -> Option<String> {
    let mut regex = String::new();
    let mut letters = glob.chars().peekable();
    let mut in_class = false;
    while let Some(letter) = letters.next() {
        match (letter, in_class) {
            ('\\', _) => regex += &regex::escape(&letters.next()?.to_string()),
            ('[', false) | (']', true) => {
                in_class = !in_class;
                regex.push(letter);
            }
            ('^' | '-', true) => regex.push(letter),
            ('*', false) if letters.next_if_eq(&'*').is_some() => {
                letters.next_if_eq(&'/');
                regex += match letters.peek() {
                    None => ".*",
                    // `**.go` is any path with this suffix.
                    Some(_) if regex.is_empty() && !glob.starts_with("**/") => ".*",
                    Some(_) => "(.*/)?",
                };
            }
            ('*', false) => regex += "[^/]*",
            ('?', false) => regex += "[^/]",
            _ => regex += &regex::escape(&letter.to_string()),
        }
    }
    (!in_class).then_some(regex)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_dockers_do() {
        for (patterns, excluded, kept) in [
            ("*.md", "a.md a.md/x", "d/a.md amd"),
            ("*/temp*\n#x", "d/temp.txt d/temp/x", "temp d/e/temp #x"),
            ("temp?", "tempa", "temp temp/a"),
            ("**/*.go", "a.go d/e/a.go", "a.gox"),
            ("**.go", "a.go d/a.go", "ago"),
            ("a/**", "a/b a/b/c", "a ab"),
            ("a/**/z", "a/z a/b/c/z", "a/bz"),
            ("/./d/../e/ ", "e e/x", "d"),
            ("[a-c]x\n[^a-z]y", "bx 1y", "dx ay"),
            ("\\*+(x)", "*+(x)", "a+(x)"),
            (
                "*.md\n! README*.md\nREADME-x.md",
                "a.md README-x.md",
                "README.md",
            ),
            ("d\n!d/keep", "d d/x", "d/keep d/keep/x"),
            (".", "", "a .a"),
        ] {
            let ignore = Ignore::parse(patterns).unwrap();
            for (paths, expected) in [(excluded, true), (kept, false)] {
                for path in paths.split_whitespace() {
                    assert_eq!(ignore.excludes(path), expected, "{patterns:?}: {path}");
                }
            }
        }
        for bad in ["!", "[a", "a\\", "[z-a]"] {
            let error = Ignore::parse(bad).unwrap_err();
            assert_eq!(error, format!("invalid pattern {bad:?}"));
        }
    }

    proptest::proptest! {
        #[test]
        fn a_kept_path_is_not_excluded(path in "[a*\\[\\\\!?]{1,4}(/[a*\\]]{1,4})?") {
            let mut ignore = Ignore::parse("**").unwrap();
            ignore.keep(&path);
            assert!(!ignore.excludes(&path) && ignore.excludes("other"));
        }
    }
}
