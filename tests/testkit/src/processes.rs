//! The machine's process table, read from /proc.

use std::{fs, time::Duration};

use anyhow::Context as _;

/// One row of the process table.
#[derive(Debug)]
pub struct Row {
    pub pid: i32,
    pub parent: i32,
    /// At most 15 bytes, as the kernel keeps it.
    pub name: String,
    pub arguments: Vec<String>,
}

/// Every process that is not a zombie.
pub fn table() -> anyhow::Result<Vec<Row>> {
    let mut table = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        // A process may end between two reads.
        if let Some(row) = read_row(pid) {
            table.push(row);
        }
    }
    Ok(table)
}

fn read_row(pid: i32) -> Option<Row> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (before, after) = stat.rsplit_once(')')?;
    let name = before.split_once('(')?.1.to_owned();
    let mut fields = after.split_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let arguments = arguments
        .split(|byte| *byte == 0)
        .map(|argument| String::from_utf8_lossy(argument).into_owned())
        .collect();
    (state != "Z").then_some(Row {
        pid,
        parent,
        name,
        arguments,
    })
}

/// Memory of a process that is in RAM, in KiB.
pub fn resident_kib(pid: i32) -> anyhow::Result<u64> {
    status_kib(pid, "VmRSS:")
}

/// The most that [`resident_kib`] has been.
pub fn peak_kib(pid: i32) -> anyhow::Result<u64> {
    status_kib(pid, "VmHWM:")
}

fn status_kib(pid: i32, field: &str) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let row = status.lines().find_map(|line| line.strip_prefix(field));
    let number = row.and_then(|row| row.trim().strip_suffix(" kB"));
    Ok(number.with_context(|| format!("no {field}"))?.parse()?)
}

/// CPU time that a process has used, in user space and in the kernel.
pub fn cpu_time(pid: i32) -> anyhow::Result<Duration> {
    /// Clock ticks per second in `/proc`, on every architecture.
    const TICKS: u64 = 100;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name in parentheses may contain spaces. `utime` is the 14th field, `stime` the 15th.
    let (_, fields) = stat.rsplit_once(") ").context("no name")?;
    let ticks = fields.split(' ').skip(11).take(2);
    let ticks: Result<Vec<u64>, _> = ticks.map(str::parse).collect();
    Ok(Duration::from_millis(
        ticks?.iter().sum::<u64>() * 1000 / TICKS,
    ))
}

/// The proportional set size of a process in KiB: a shared page counts in equal parts for all who
/// map it.
pub fn pss_kib(pid: i32) -> anyhow::Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let row = text.lines().find_map(|line| line.strip_prefix("Pss:"));
    let number = row.and_then(|row| row.trim().strip_suffix(" kB"));
    Ok(number.context("no Pss")?.parse()?)
}

/// The processes of a binary that have an argument naming something below a directory.
pub fn of_binary(name: &str, directory: &std::path::Path) -> anyhow::Result<Vec<Row>> {
    let below = format!("{}/", directory.display());
    let is_it =
        |row: &Row| row.name == name && row.arguments.iter().any(|word| word.contains(&below));
    Ok(table()?.into_iter().filter(is_it).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_in_the_table() {
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(table().unwrap().iter().any(|row| row.pid == own));
    }
}
