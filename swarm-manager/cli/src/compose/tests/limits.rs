//! Input that would take all memory, time or stack.

use super::*;

fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, String>, ending: &str) {
    let error = outcome.unwrap_err();
    assert!(error.ends_with(ending), "{error}");
}

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (1..=count).map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_file_is_limited_in_size_depth_and_expansion() {
    let deep = "nested too deeply: the limit is 100 levels";
    let aliases = |first: &str, levels, uses: usize| {
        let level = |n| format!("x-{n}: &a{n} [{}]", format!("*a{}, ", n - 1).repeat(uses));
        format!("x-0: &a0 {first}\n{}", lines(levels, level))
    };
    let chain = lines(101, |n| format!("  s{n}: {{extends: s{}}}", n + 1));
    let ports = "ports: ['1-65535:80', '1-65535:80/udp', 80]";
    for (text, limit) in [
        ("#".repeat(5 << 20), "too large: the limit is 4 MiB"),
        (format!("x-a: {}", "[".repeat(5000)), deep),
        (format!("x-a:\n {}a", "- ".repeat(5000)), deep),
        (aliases("a", 200, 1), deep),
        (format!("services:\n{chain}"), deep),
        (aliases("a", 9, 9), "the limit is 250000 values"),
        (
            aliases(&"a".repeat(10_000), 4, 9),
            "the limit is 16 MiB of text",
        ),
        (
            "x-a: &a [*a]".to_owned(),
            "an anchor contains its own alias",
        ),
        (web(ports), "too many ports: the limit is 131070"),
    ] {
        assert_refused(planned(&text), limit);
    }
    let long = Variables::from([("A".to_owned(), "a".repeat(100_000))]);
    let text = web(&format!("user: {}", "$A".repeat(11)));
    assert_refused(
        from_bytes(text.as_bytes(), long),
        "is too long: the limit is 1 MiB",
    );
}

#[test]
fn a_cycle_is_found_through_parent_directories_and_links() {
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(".", directory.path().join("link")).unwrap();
    let extends = |file| format!("services: {{a: {{extends: {{file: {file}, service: a}}}}}}");
    for (main, part) in [
        ("include: [sub/b.yml]", "include: [../a.yml]"),
        ("include: [link/a.yml]", ""),
        (&extends("sub/b.yml"), &*extends("../a.yml")),
        (&extends("link/a.yml"), ""),
        ("services: {a: {extends: b}, b: {extends: a}}", ""),
    ] {
        let files = [("a.yml", main), ("sub/b.yml", part)];
        assert_refused(
            load_in(directory.path(), 1, &files),
            "includes or extends itself",
        );
    }
}

#[test]
fn includes_are_limited_in_depth_and_number() {
    for (count, uses, limit) in [
        (
            110,
            1,
            "includes are nested too deeply: the limit is 100 levels",
        ),
        (
            40,
            2,
            "the limit is 1000, and a file counts each time that it is included",
        ),
    ] {
        let includes = |n| format!("{}.yml, ", n + 1).repeat(if n < count { uses } else { 0 });
        let file = |n: usize| (format!("{n}.yml"), format!("include: [{}]", includes(n)));
        let files: Vec<_> = (0..=count).map(file).collect();
        let files: Vec<_> = files
            .iter()
            .map(|(name, text)| (&**name, &**text))
            .collect();
        assert_refused(load(1, &files), limit);
    }
}

#[test]
fn the_files_that_a_stack_names_are_limited() {
    let endless = web("env_file: /dev/zero");
    assert_refused(
        load(1, &[("a.yml", &endless)]),
        "too large: the limit is 4 MiB",
    );
    let document = load(1, &[("a.yml", "secrets: {s: {file: /dev/zero}}")]).unwrap();
    assert_refused(
        document.stack("st").unwrap().0.plan(&[]),
        "too large: the limit is 1 MiB",
    );
}
