//! Completion in shells. `completion SHELL` prints a script that calls this binary with
//! `__complete` and the words so far, and offers the lines that it prints: commands, flags, and the
//! names of the objects that a command takes.

use serde_json::Value;

use crate::app::App;
use crate::command::{self, Leaf, Node};
use crate::commands::COMMANDS;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Matches};
use crate::format::escape;
use crate::values::shell;

/// The hidden command that the scripts call.
pub(crate) const COMPLETE: &str = "__complete";

/// Bash inserts a word as it is, so the script quotes it, in the way that the user has begun. Zsh
/// and fish quote by themselves.
const BASH: &str = r#"_swarm_manager() {
    local word single="'\\''" mark
    COMPREPLY=()
    while IFS= read -r word; do
        case ${COMP_WORDS[COMP_CWORD]} in
        \'*) word=${word//\'/"$single"}\' ;;
        \"*)
            for mark in \\ \" \$ \`; do word=${word//"$mark"/\\"$mark"}; done
            word=${word//!/'"\!"'}\"
            ;;
        *) printf -v word %q "$word" ;;
        esac
        COMPREPLY+=("$word")
    done < <(swarm-manager __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -o default -F _swarm_manager swarm-manager
"#;

const ZSH: &str = r#"#compdef swarm-manager
_swarm_manager() {
    local -a offered
    offered=("${(@f)$(swarm-manager __complete "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    if [[ -n "${offered[1]}" ]]; then compadd -a offered; else _files; fi
}
compdef _swarm_manager swarm-manager
"#;

const FISH: &str = r"function __swarm_manager_complete
    set -l words (commandline -opc) (commandline -ct)
    swarm-manager __complete $words[2..-1] 2>/dev/null
end
complete -c swarm-manager -a '(__swarm_manager_complete)'
";

/// `completion SHELL`.
pub(crate) fn script(app: &mut App, matches: &Matches) -> Outcome {
    match matches.args[0].as_str() {
        "bash" => app.put(BASH),
        "zsh" => app.put(ZSH),
        "fish" => app.put(FISH),
        other => Err(CliError::refused(format!(
            "no completion for the shell {other:?}: use bash, zsh or fish"
        ))),
    }
}

/// Where the names of objects are, by the word that stands for them in usage lines.
const OBJECTS: [(&str, &str, &str); 9] = [
    ("SERVICE", "/services", "/Spec/Name"),
    ("NODE", "/nodes", "/Description/Hostname"),
    ("NETWORK", "/networks", "/Name"),
    ("SECRET", "/secrets", "/Spec/Name"),
    ("CONFIG", "/configs", "/Spec/Name"),
    (
        "STACK",
        "/services",
        "/Spec/Labels/com.docker.stack.namespace",
    ),
    ("CONTAINER", "/containers/json", "/Names/0"),
    ("IMAGE", "/images/json", "/RepoTags/0"),
    ("VOLUME", "/volumes", "/Name"),
];

/// Prints what the last word can be, one a line. The other words stand before it.
pub(crate) async fn print(app: &mut App, words: &[String]) -> Outcome {
    let Some((last, before)) = words.split_last() else {
        return Ok(());
    };
    let mut level = COMMANDS;
    let mut leaf = None;
    let mut given: &[String] = &[];
    for at in 0..before.len() {
        match command::find(level, &before[at..]).map(|(found, after)| (&found.node, after)) {
            Some((Node::Group(inner), _)) => level = inner,
            Some((Node::Leaf(found), after)) if leaf.is_none() => {
                (leaf, given) = (Some(found), after);
            }
            Some((Node::Leaf(_), _)) | None => {}
        }
    }
    let mut offered: Vec<String> = match leaf {
        None => level
            .iter()
            .map(|command| command.name.to_owned())
            .collect(),
        Some(leaf) if last.starts_with('-') => flags(leaf),
        Some(leaf) => names(app, leaf, given).await,
    };
    // A line break would make two words of a name, and an escape sequence would reach the terminal.
    let typed = unquoted(last);
    offered.retain(|word| word.starts_with(&typed) && !word.contains(escape::is_unsafe));
    offered.sort_unstable();
    offered.dedup();
    let mut text = offered.join("\n");
    if !text.is_empty() {
        text.push('\n');
    }
    app.put(&text)
}

/// The word under the cursor, which shells pass as it is typed: with its backslashes, and perhaps
/// with an open quote.
fn unquoted(typed: &str) -> String {
    let closed = |quote| shell::split(&format!("{typed}{quote}")).ok();
    let words = ["", "'", "\""].into_iter().find_map(closed);
    words.map_or_else(|| typed.to_owned(), |words| words.join(" "))
}

/// The flags that have an effect.
fn flags(leaf: &Leaf) -> Vec<String> {
    let flags = (leaf.flags)().into_iter().filter(Flag::has_effect);
    flags.map(|flag| format!("--{}", flag.name)).collect()
}

/// The names of the objects that the usage line mentions for the argument after `given`. None if
/// the server does not respond.
async fn names(app: &App, leaf: &Leaf, given: &[String]) -> Vec<String> {
    let given = crate::flags::parse(&(leaf.flags)(), given, leaf.interspersed);
    let position = given.map_or(0, |given| given.args.len());
    let usage = leaf
        .usage
        .split(|letter: char| !letter.is_ascii_uppercase());
    let wanted = usage.filter_map(|word| OBJECTS.iter().find(|(name, ..)| *name == word));
    let Some((kind, list, place)) = wanted.take(position + 1).last() else {
        return Vec::new();
    };
    let query = [("all", if *kind == "CONTAINER" { "1" } else { "" })];
    let found: Value = app.client.get(list, &query).await.unwrap_or_default();
    let objects = found.as_array().or_else(|| found["Volumes"].as_array());
    let name = |object: &Value| {
        let name = object.pointer(place)?.as_str()?;
        Some(name.trim_start_matches('/').to_owned())
    };
    objects.into_iter().flatten().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compose::NAMESPACE;

    #[test]
    fn the_label_of_stacks_is_where_names_are_looked_for() {
        let (_, _, place) = OBJECTS.iter().find(|(name, ..)| *name == "STACK").unwrap();
        assert_eq!(*place, format!("/Spec/Labels/{NAMESPACE}"));
    }

    /// What bash puts on the line is read back as the name, whichever quote the user has opened.
    #[test]
    fn bash_quotes_names() {
        let name = r#"x $(echo hi); `echo ho` * 'a' "b" \ ! & y"#;
        for quote in ["", "'", "\""] {
            let test = format!(
                "swarm-manager() {{ printf '%s\\n' \"$NAME\"; }}\n{BASH}\n\
                 COMP_WORDS=(swarm-manager \"$QUOTE\"x) COMP_CWORD=1\n_swarm_manager\n\
                 eval \"printf '<%s>' $QUOTE${{COMPREPLY[*]}}\""
            );
            let mut bash = std::process::Command::new("bash");
            bash.args(["-c", &test])
                .env("NAME", name)
                .env("QUOTE", quote);
            let printed = String::from_utf8(bash.output().unwrap().stdout).unwrap();
            assert_eq!(printed, format!("<{name}>"), "{quote}");
        }
        for typed in [r"x\ \$", "'x $", r#""x \$"#] {
            assert_eq!(unquoted(typed), "x $");
        }
    }

    /// The script asks this binary, and offers its lines.
    #[test]
    fn bash_offers_what_this_binary_prints() {
        let test = format!(
            "swarm-manager() {{ printf '%s\\n' \"$@\"; }}\n{BASH}\n\
             COMP_WORDS=(swarm-manager service ps '' more) COMP_CWORD=3\n_swarm_manager\n\
             printf '<%s>' \"${{COMPREPLY[@]}}\"; complete -p swarm-manager"
        );
        let ran = std::process::Command::new("bash")
            .args(["-c", &test])
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8(ran.stdout).unwrap(),
            "<__complete><service><ps><''>complete -o default -F _swarm_manager swarm-manager\n"
        );
    }
}
