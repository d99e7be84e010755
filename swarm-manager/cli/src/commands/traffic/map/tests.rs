use serde_json::{Value, json};

use super::*;

/// `name` is that of a node and of a stack, which may be any text.
fn matrix(name: &str) -> Matrix {
    let node = format!("node:{name}");
    let reply = json!({
        "Window": 600,
        "Parties": [
            {"Key": node, "Kind": "node", "Name": name},
            {"Key": "service:shop_db", "Kind": "service", "Name": "shop_db", "Stack": name},
            {"Key": "service:web", "Kind": "service", "Name": "web"},
        ],
        "Edges": [
            {"Source": node, "Destination": "service:web", "Protocol": "tcp", "Port": 80,
             "Connections": 2, "SentBytes": 500, "ReceivedBytes": 80_000, "Retransmissions": 1,
             "Rtt": {"Samples": 2, "Mean": 1021, "P50": 1000, "P90": 2000, "P99": 2500}},
            {"Source": "service:web", "Destination": "service:shop_db", "Protocol": "tcp",
             "OtherPorts": true, "Dropped": 7,
             "Drops": [{"Reason": "Policy", "Description": "not allowed", "Packets": 7}],
             "Verdicts": [{"Verdict": "denied", "Labels": ["allow=api:5432"], "Packets": 7}]},
        ],
        "Overflow": 0,
        "Failures": [],
        "Warning": null,
    });
    serde_json::from_value(reply).unwrap()
}

#[test]
fn the_table_names_the_reason_and_the_rule_of_a_drop() {
    let mut matrix = matrix("one");
    let cells = |matrix: &Matrix| {
        let text = cells::table(matrix, "").unwrap();
        let line = |line: &str| {
            let cells = line.split("   ").map(str::trim).filter(|it| !it.is_empty());
            cells.collect::<Vec<_>>().join("|")
        };
        text.lines().map(line).collect::<Vec<_>>()
    };
    let head = "SOURCE|DESTINATION|PORT|CONNECTIONS|SENT|RECEIVED|RESETS|RETRANS|RTT";
    let passed = "node:one|web|80/tcp|2|500B|80kB|0|1|1.021ms";
    let dropped =
        "web|shop_db|other/tcp|0|0B|0B|0|0|-|7 dropped: not allowed|denied by allow=api:5432";
    let wide = format!("{head}|DROPS|POLICY");
    assert_eq!(cells(&matrix), [wide.as_str(), passed, dropped]);
    matrix.edges.pop();
    assert_eq!(cells(&matrix), [head, passed]);
}

#[test]
fn json_has_numbers_and_every_field_has_a_header() {
    let matrix = matrix("one");
    let text = cells::table(&matrix, "json").unwrap();
    let rows = text.lines().map(|line| serde_json::from_str(line).unwrap());
    let rows: Vec<Value> = rows.collect();
    assert_eq!(rows[0]["ReceivedBytes"], 80_000);
    assert_eq!(rows[0]["RttMicros"]["P99"], 2500);
    assert_eq!(rows[1]["Drops"][0]["Reason"], "Policy");
    for field in rows[0].as_object().unwrap().keys() {
        cells::table(&matrix, &format!("table {{{{.{field}}}}}")).unwrap();
    }
}

const MARKUP: &str = "a\"]\\N&lt;<b>\n`_x_` direction TB";

#[test]
fn names_stay_text_in_dot() {
    let gaps = ["No reply.".to_owned()];
    let expected = r#"digraph swarm {
  rankdir=LR
  n0 [label="node:NAME", shape=ellipse]
  n2 [label="web", shape=box]
  subgraph cluster_1 {
    label="NAME"
    n1 [label="shop_db", shape=box]
  }
  n0 -> n2 [label="80/tcp\n2 connections, 80.5kB"]
  n2 -> n1 [label="other/tcp\n7 dropped: not allowed\ndenied by allow=api:5432", color=red, style=dashed]
  label="No reply."
}
"#;
    let expected = expected.replace("NAME", r#"a\"]\\N&amp;lt;<b>\\n`_x_` direction TB"#);
    assert_eq!(Graph::new(&matrix(MARKUP), &gaps).dot(), expected);
}

#[test]
fn names_stay_text_in_mermaid() {
    let gaps = ["No reply.".to_owned()];
    let expected = r#"flowchart LR
  n0(["node#58;NAME"])
  n2["web"]
  subgraph stack1 ["NAME"]
    n1["shop_db"]
  end
  n0 -->|"80/tcp<br>2 connections, 80.5kB"| n2
  n2 -.->|"other/tcp<br>7 dropped#58; not allowed<br>denied by allow=api#58;5432"| n1
  linkStyle 1 stroke:red
  gap0>"No reply#46;"]
"#;
    let name = "a#34;#93;#92;N#38;lt#59;#60;b#62;#92;n#96;#95;x#95;#96; direction#32;TB";
    let graph = Graph::new(&matrix(MARKUP), &gaps).mermaid();
    assert_eq!(graph, expected.replace("NAME", name));
}

#[test]
fn since_is_a_positive_duration() {
    for (text, expected) in [("10m", 600), ("1500ms", 2), ("2h", 7200)] {
        assert_eq!(seconds(text).unwrap(), expected);
    }
    for text in ["0", "-5m"] {
        let expected = "expected a positive duration, such as 30s or 10m";
        let error = seconds(text).unwrap_err().to_string();
        assert_eq!(error, format!("invalid --since {text}: {expected}"));
    }
}

#[test]
fn what_the_counts_lack_is_named() {
    let mut matrix = matrix("one");
    assert!(gaps(&matrix, 600).is_empty());
    matrix.warning = Some("silent node\noverflow".to_owned());
    let expected = [
        "the nodes keep 1h0m0s of traffic, not 2h0m0s",
        "the nodes have counts of only the last 10m0s",
        "silent node",
        "overflow",
    ];
    assert_eq!(gaps(&matrix, 7200), expected);
}
