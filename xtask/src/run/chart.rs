//! `cargo xtask bench chart FILE...`: draws the headline ratios of the benchmarks' JSON rows.

use std::{fmt::Write as _, fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::workspace;

const OUTPUT: &str = "docs/performance.svg";

/// The label of a bar, and the name, the unit and the peer of its row.
type Headline = (&'static str, [&'static str; 3]);

#[rustfmt::skip]
const GROUPS: [(&str, &[Headline]); 6] = [
    ("Against Docker Swarm", &[
        ("HTTP requests, task to task", ["wrk: address", "req/s", "Docker, address"]),
        ("HTTP connections, task to task", ["wrk, close: address", "con/s", "Docker, address"]),
        ("One TCP stream, task to task", ["iperf3: address", "Gb/s", "Docker, address"]),
        ("DNS queries", ["dnsperf", "req/s", "Docker, embedded DNS"]),
        ("Time to start 50 replicas", ["50 replicas run", "s", "dockerd"]),
        ("Memory at rest, with BPF maps", ["memory of an idle node", "MiB", "dockerd"]),
    ]),
    ("Instructions, against Docker Swarm with IPVS", &[
        ("A request, virtual IP", ["vip/request", "instructions", "Docker"]),
        ("A connection, virtual IP", ["vip/connection", "instructions", "Docker"]),
        ("A request, routing mesh", ["mesh-remote/request", "instructions", "Docker"]),
        ("A connection, routing mesh", ["mesh-remote/connection", "instructions", "Docker"]),
        ("A MiB in 1,500-byte frames", ["vip-frames/download", "instructions", "Docker"]),
        ("An encrypted MiB", ["encrypted/download", "instructions", "Docker"]),
    ]),
    ("Instructions, against bare IPVS", &[
        ("A request, virtual IP", ["vip/request", "instructions", "bare IPVS"]),
        ("A connection, virtual IP", ["vip/connection", "instructions", "bare IPVS"]),
    ]),
    ("Against nftables on the same path", &[
        ("Connections, task on the same node", ["port, task here", "con/s", "nftables, here"]),
        ("Connections, task on another node", ["port, elsewhere", "con/s", "nftables, VXLAN"]),
        ("Time to forward a SYN", ["tc: SYN", "ns", "DNAT, VXLAN"]),
        ("The same, among 1,000 services (kube-proxy)", ["tc: SYN, 1,000 services", "ns", "kube-proxy's map"]),
        ("Time to forward a packet, 100,000 flows", ["tc: 100,000 flows", "ns", "DNAT, VXLAN"]),
    ]),
    ("Against bare DNAT, which does not encapsulate", &[
        ("Time to forward a SYN", ["tc: SYN", "ns", "bare DNAT"]),
        ("Time to forward a packet, 100,000 flows", ["tc: 100,000 flows", "ns", "bare DNAT"]),
        ("The same in XDP", ["XDP: 100,000 flows", "ns", "bare DNAT"]),
    ]),
    ("Against a plain veth pair, without an overlay", &[
        ("One TCP stream, task to task", ["one stream", "Gb/s", "veth"]),
        ("Time of a request, task to task", ["request/response p50", "us", "veth"]),
    ]),
];

// Positions in pixels.
const WIDTH: u32 = 900;
const LINE: u32 = 22;
const BARS_X: f64 = 340.0;
const LONGEST_BAR: f64 = 300.0;
// Each colour has a contrast of 4 or more to white and to a dark page, so no background is drawn.
const TEXT: &str = "#737b85";
const BETTER: &str = "#2f81d7";
const WORSE: &str = "#c9650f";

#[derive(Debug)]
struct Bar {
    label: &'static str,
    ratio: f64,
    /// Both absolute values, with their unit.
    values: String,
}

pub(super) fn run(files: &[PathBuf]) -> Result<()> {
    let mut rows = Vec::new();
    for file in files {
        let read = fs::read_to_string(file).map_err(Into::into);
        let parsed = read.and_then(|text| parse(&text));
        rows.extend(parsed.with_context(|| format!("cannot read the rows of {}", file.display()))?);
    }
    let (svg, missing) = draw(&rows)?;
    for [row, _, peer] in missing {
        println!("left out, because no file has it: `{row}` beside `{peer}`");
    }
    fs::write(workspace::root().join(OUTPUT), svg)?;
    println!("{OUTPUT}");
    Ok(())
}

fn parse(text: &str) -> Result<Vec<Value>> {
    let rows = serde_json::Deserializer::from_str(text).into_iter();
    Ok(rows.collect::<Result<_, _>>()?)
}

/// The bar of the last row that fits, if there is one.
fn bar(rows: &[Value], &(label, [name, unit, peer]): &Headline) -> Result<Option<Bar>> {
    let fits =
        |row: &&Value| row["row"] == name && row["unit"] == unit && !row["peers"][peer].is_null();
    let Some(row) = rows.iter().rfind(fits) else {
        return Ok(None);
    };
    ensure!(
        row["better"].is_string(),
        "the row `{name}` does not say in which direction its ratio points: measure it again"
    );
    let figure = |value: &Value| {
        let positive = value.as_f64().filter(|figure| *figure > 0.0);
        positive.with_context(|| format!("cannot draw the row `{name}`: it has the figure {value}"))
    };
    let (ours, theirs) = (figure(&row["ours"])?, figure(&row["peers"][peer])?);
    let unit = match unit {
        "us" | "us/req" => " µs".to_owned(),
        "req/s" | "con/s" => "/s".to_owned(),
        // The title of the group has this unit.
        "instructions" => String::new(),
        _ => format!(" {unit}"),
    };
    Ok(Some(Bar {
        label,
        ratio: figure(&row["ratios"][peer])?,
        values: format!("{} vs {}{unit}", number(ours), number(theirs)),
    }))
}

/// Up to two decimals for small values, and commas between thousands.
fn number(value: f64) -> String {
    if value < 100.0 {
        let decimals = if value < 10.0 { 2 } else { 1 };
        return format!("{value:.decimals$}");
    }
    let mut digits = format!("{value:.0}");
    for place in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(place, ',');
    }
    digits
}

/// The chart, and the headlines that it lacks.
fn draw(rows: &[Value]) -> Result<(String, Vec<[&'static str; 3]>)> {
    let (mut groups, mut missing) = (Vec::new(), Vec::new());
    for (title, headlines) in GROUPS {
        let mut bars = Vec::new();
        for headline in headlines {
            match bar(rows, headline)? {
                Some(bar) => bars.push(bar),
                None => missing.push(headline.1),
            }
        }
        groups.extend((!bars.is_empty()).then_some((title, bars)));
    }
    ensure!(
        !groups.is_empty(),
        "nothing to draw: the chart takes rows of docker, control, commands, ipvs, addresses, xdp and overlay"
    );
    Ok((svg(&groups)?, missing))
}

fn svg(groups: &[(&str, Vec<Bar>)]) -> Result<String> {
    let ratios = groups
        .iter()
        .flat_map(|(_, bars)| bars)
        .map(|bar| bar.ratio);
    let scale = LONGEST_BAR / ratios.fold(1.0, f64::max);
    let (one, right) = (BARS_X + scale, WIDTH - 8);
    let (mut body, mut y) = (String::new(), LINE);
    for (title, bars) in groups {
        y += LINE + LINE / 3;
        writeln!(
            body,
            r#"<text x="8" y="{y}" font-weight="bold">{title}</text>"#
        )?;
        for Bar {
            label,
            ratio,
            values,
        } in bars
        {
            y += LINE;
            let (top, width) = (y - 12, ratio * scale);
            let (colour, end) = if *ratio < 1.0 {
                (WORSE, one)
            } else {
                (BETTER, BARS_X + width)
            };
            let after = end + 6.0;
            writeln!(
                body,
                r#"<text x="20" y="{y}">{label}</text>
<rect x="{BARS_X}" y="{top}" width="{width:.1}" height="15" fill="{colour}"/>
<text x="{after:.1}" y="{y}" font-weight="bold" fill="{colour}">{ratio:.2}x</text>
<text x="{right}" y="{y}" text-anchor="end">{values}</text>"#
            )?;
        }
    }
    let (top, bottom, height) = (LINE + 6, y + 8, y + 16);
    Ok(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{TEXT}">
<title>Benchmark results as ratios to their baselines; above 1 is better</title>
<text x="8" y="{LINE}">Ratio to the baseline: above 1 is better</text>
<text x="{one:.1}" y="{LINE}" text-anchor="middle">1.0</text>
<text x="{right}" y="{LINE}" text-anchor="end">ours vs the baseline</text>
{body}<path d="M{one:.1} {top}V{bottom}" stroke="{TEXT}" stroke-width="1.5"/>
</svg>
"#
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn syn(ours: f64) -> Value {
        json!({
            "row": "tc: SYN", "unit": "ns", "better": "less", "ours": ours,
            "peers": {"bare DNAT": 4000.0, "DNAT, VXLAN": 10_000.0},
            "ratios": {"bare DNAT": 4000.0 / ours, "DNAT, VXLAN": 10_000.0 / ours},
        })
    }

    #[test]
    fn the_last_row_of_a_name_has_a_bar_as_long_as_each_ratio() {
        let rows = parse(&format!("{}\n{}\n", syn(1.0), syn(5000.0))).unwrap();
        let (svg, missing) = draw(&rows).unwrap();
        for part in [
            r##"width="300.0" height="15" fill="#2f81d7""##,
            r##"width="120.0" height="15" fill="#c9650f""##,
            r#"<path d="M490.0 "#,
            ">2.00x<",
            ">0.80x<",
            ">5,000 vs 10,000 ns<",
        ] {
            assert!(svg.contains(part), "{part} in {svg}");
        }
        assert_eq!(svg.matches("<rect").count(), 2);
        assert!(missing.contains(&["dnsperf", "req/s", "Docker, embedded DNS"]));
    }

    #[test]
    fn rows_that_would_mislead_are_refused() {
        let mut undirected = syn(5000.0);
        undirected["better"] = Value::Null;
        for (row, refusal) in [
            (json!({"row": "another"}), "nothing to draw"),
            (undirected, "measure it again"),
            (syn(-5.0), "it has the figure -5.0"),
        ] {
            let error = draw(&[row]).unwrap_err().to_string();
            assert!(error.contains(refusal), "{error}");
        }
    }

    #[test]
    fn only_small_numbers_have_decimals() {
        let shown = [0.214, 12.34, 110.4, 1586.0, 1_234_567.0].map(number);
        assert_eq!(shown, ["0.21", "12.3", "110", "1,586", "1,234,567"]);
    }
}
