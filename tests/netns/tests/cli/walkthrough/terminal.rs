//! A command as people see it: on a terminal, progress is drawn in place.

use std::process::Command;

use swarm_testkit::netns::run;

/// Runs a command on a terminal, and returns what is on the screen at its end.
pub(super) fn watch(command: &Command) -> anyhow::Result<String> {
    let words = [command.get_program()]
        .into_iter()
        .chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    let mut script = Command::new("script");
    let given = command.get_envs();
    script.envs(given.filter_map(|(name, value)| Some((name, value?))));
    script.args(["--quiet", "--return", "--command", &words.join(" ")]);
    Ok(shown(&run(script.arg("/dev/null"))?))
}

/// What a screen shows after it has got `output`. It knows the codes that the command line uses.
fn shown(output: &str) -> String {
    let (mut lines, mut row, mut column) = (vec![Vec::new()], 0_usize, 0_usize);
    let mut letters = output.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\r' => column = 0,
            '\n' => row += 1,
            '\x1b' => {
                let code: String = letters.by_ref().take_while(|c| *c != '[').collect();
                assert_eq!(code, "", "a code begins with a bracket");
                let mut count = 0;
                let end = letters.by_ref().find(|c| match c.to_digit(10) {
                    Some(digit) => {
                        count = count * 10 + digit as usize;
                        false
                    }
                    None => true,
                });
                match end {
                    Some('A') => row = row.saturating_sub(count),
                    Some('B') => row += count,
                    Some('K') => lines[row].clear(),
                    other => panic!("unknown code {count}{other:?}"),
                }
            }
            letter => {
                let line = &mut lines[row];
                line.resize(line.len().max(column + 1), ' ');
                line[column] = letter;
                column += 1;
            }
        }
        lines.resize(lines.len().max(row + 1), Vec::new());
    }
    let lines = lines.into_iter().map(|line| line.into_iter().collect());
    lines.collect::<Vec<String>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_drawn_in_place() {
        let output =
            "id\r\n\n\x1b[1A\x1b[2K\r1/1: new \r\x1b[1B\x1b[1A\x1b[2K\r1/1: running \r\x1b[1Bdone";
        assert_eq!(shown(output), "id\n1/1: running \ndone");
    }
}
