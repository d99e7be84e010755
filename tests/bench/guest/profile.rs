//! Divides an operation's instructions among eBPF functions, their helpers and the rest of the
//! kernel, by sampling call chains.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fs,
    hash::{BuildHasher as _, RandomState},
    iter,
};

use crate::{
    Result,
    sys::{self, Sampler},
    traffic::Traffic,
};

/// Instructions between two samples, of which taking one needs a part.
const PERIOD: u64 = 60_013;
/// The length of about 10,000 samples.
const WORDS: usize = 150_000;
/// Functions that are printed for each group.
const SHOWN: usize = 30;

pub(crate) fn print(traffic: &mut Traffic, total: u64) -> Result<()> {
    let mut sampler = Sampler::open(PERIOD)?;
    // Without a random delay, the samples would fall in step with the operations.
    let delay = || sys::spin(RandomState::new().hash_one(0) % PERIOD);
    while sampler.records().len() < WORDS {
        traffic.pause();
        sampler.sample(|| traffic.run_batch(delay))?;
    }
    let kallsyms = fs::read_to_string("/run/kallsyms")?;
    let symbols = symbols(&kallsyms);
    let mut groups: BTreeMap<_, BTreeMap<_, u64>> = BTreeMap::new();
    let mut samples = 0;
    for chain in chains(sampler.records()) {
        let (group, function) = attribute(&symbols, chain);
        *groups
            .entry(group)
            .or_default()
            .entry(function)
            .or_default() += total;
        samples += 1;
    }
    for (group, functions) in groups {
        let sum = functions.values().sum::<u64>() / samples;
        let mut functions = Vec::from_iter(functions);
        functions.sort_by_key(|(_, weight)| Reverse(*weight));
        let show = |(name, weight): &(&str, u64)| format!("{name} {}", weight / samples);
        let shown: Vec<_> = functions.iter().take(SHOWN).map(show).collect();
        println!("  {group} {sum}: {}", shown.join(", "));
    }
    Ok(())
}

fn symbols(kallsyms: &str) -> BTreeMap<u64, &str> {
    let symbols = kallsyms.lines().filter_map(|line| {
        let (address, rest) = line.split_once(' ')?;
        Some((u64::from_str_radix(address, 16).ok()?, rest.get(2..)?))
    });
    symbols.collect()
}

/// The call chains in perf's records, each from its innermost function.
fn chains(mut records: &[u64]) -> impl Iterator<Item = &[u64]> {
    const PERF_RECORD_SAMPLE: u64 = 9;
    let split = iter::from_fn(move || {
        let bytes = usize::try_from(records.first()? >> 48).ok()?;
        records.split_off(..bytes / 8)
    });
    let samples = split.filter(|record| record[0] & 0xffff_ffff == PERF_RECORD_SAMPLE);
    // The header, the chain's length and the marker of the kernel's context come first.
    // Samples of user space have neither marker nor chain, and are left out: most are of the delay.
    samples.filter_map(|record| record.get(3..))
}

/// The group and the function that a sample counts for. A helper includes all that it calls.
fn attribute<'a>(symbols: &BTreeMap<u64, &'a str>, chain: &[u64]) -> (&'static str, &'a str) {
    let name = |at: &u64| symbols.range(..=*at).next_back().map_or("?", |it| *it.1);
    let (group, symbol) = match chain.iter().position(|at| name(at).ends_with("[bpf]")) {
        None => ("kernel", chain.first().map_or("?", name)),
        // The symbol is bpf_prog_TAG_NAME.
        Some(0) => ("eBPF", name(&chain[0]).splitn(4, '_').last().unwrap_or("?")),
        Some(depth) => ("helpers", name(&chain[depth - 1])),
    };
    (group, symbol.split('\t').next().unwrap_or(symbol))
}
