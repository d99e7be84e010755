//! Tables of the collectors' options. Nothing is sent.

use alloc::string::ToString as _;

use regex::Regex;

use super::*;
use crate::logs::driver::{LogPlan, LogTarget, TagFields};

/// A driver's name and its options, separated by spaces.
fn plan(words: &str) -> Result<LogPlan, LogRefusal> {
    let mut words = words.split(' ');
    let name = words.next().unwrap().to_owned();
    let options = words.map(|word| word.split_once('=').unwrap());
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let options = options.collect();
    LogPlan::of(Some(&LogDriver { name, options }))
}

fn collector(words: &str) -> Collector {
    let LogTarget::Collector(collector) = plan(words).unwrap().target else {
        panic!("{words}");
    };
    *collector
}

const SPLUNK: &str = "splunk splunk-url=https://s splunk-token=hush";

const REFUSALS: &str = "\
fluentd fluentd-address=udp://h | unsupported scheme: 'udp'
fluentd fluentd-address=h/path | 'h/path' is not a host with a port
fluentd fluentd-address=unix:/// | '/' is not an absolute path
fluentd fluentd-async-connect=maybe | neither true nor false
fluentd fluentd-async-reconnect-interval=11s | between 100ms and 10s
fluentd fluentd-write-timeout=-1s | it is negative
fluentd fluentd-retry-wait=5 | missing unit
fluentd fluentd-max-retries=-1 | not a number from 0 to 2147483647
fluentd max-size=1m | unknown log opt 'max-size' for fluentd log driver
gelf | must specify a value for log opt 'gelf-address'
gelf gelf-address=h:1 | needs to be TCP or UDP
gelf gelf-address=udp://h | expected proto://host:port
gelf gelf-address=tcp://h:1 gelf-compression-level=1 | only supported on UDP
gelf gelf-address=udp://h:1 gelf-tcp-max-reconnect=1 | only valid for TCP
gelf gelf-address=udp://h:1 gelf-compression-level=10 | not a number from -1 to 9
gelf gelf-address=udp://h:1 gelf-compression-type=xz | not one of gzip, zlib and none
splunk splunk-url=https://s | must specify a value for log opt 'splunk-token'
splunk splunk-token=hush splunk-url=https://u:hush@s | expected format
splunk splunk-token=hush splunk-url=https://s/path | must not have a path
splunk splunk-url=https://s splunk-token=hush\tä | printable ASCII
splunk splunk-url=https://s splunk-token=hush splunk-capath=ca | not absolute
splunk splunk-url=https://s splunk-token=hush splunk-format=xml | not one of inline, json and raw
awslogs | must specify a value for log opt 'awslogs-group'
awslogs awslogs-group=g labels=a | unknown log opt 'labels' for awslogs log driver
awslogs awslogs-group=g awslogs-region=a.b | not the name of a region
awslogs awslogs-group=g awslogs-endpoint=h | expected format
awslogs awslogs-group=g awslogs-credentials-endpoint=hush | not absolute
awslogs awslogs-group=g awslogs-multiline-pattern=( | not a valid regular expression
awslogs awslogs-group=g awslogs-multiline-pattern=a awslogs-datetime-format=%Y | cannot be combined
awslogs awslogs-group=g awslogs-multiline-pattern=a awslogs-format=json/emf | cannot be combined
awslogs awslogs-group=g awslogs-format=xml | unsupported log format 'xml'
awslogs awslogs-group=g awslogs-max-buffered-events=0 | not a number from 1";

#[test]
fn bad_options_of_collectors_are_refused_and_no_secret_is_shown() {
    for row in REFUSALS.lines() {
        let (words, expected) = row.split_once(" | ").unwrap();
        let refused = plan(words).unwrap_err().to_string();
        assert!(refused.contains(expected), "{words}: {refused}");
        assert!(!refused.contains("hush"), "{refused}");
    }
    assert!(!format!("{:?}", plan(SPLUNK)).contains("hush"));
}

#[test]
fn addresses_of_collectors_get_dockers_defaults() {
    for (words, expected) in [
        ("fluentd", "tcp://127.0.0.1:24224"),
        ("fluentd fluentd-address=:9", "tcp://127.0.0.1:9"),
        ("fluentd fluentd-address=logs", "tcp://logs:24224"),
        ("fluentd fluentd-address=tls://[::1]", "tls://[::1]:24224"),
        ("fluentd fluentd-address=unix:///a", "unix:///a"),
        ("gelf gelf-address=udp://[::1]:9", "udp://[::1]:9"),
        (SPLUNK, "https://s:443"),
        ("splunk splunk-url=http://s:8/ splunk-token=t", "http://s:8"),
    ] {
        let description = collector(words).description();
        assert!(description.ends_with(expected), "{description}");
    }
}

#[test]
fn each_collector_has_dockers_default_tag() {
    let fields = TagFields {
        id: "0123456789abcdef",
        ..TagFields::default()
    };
    for (words, expected) in [
        ("fluentd tag=", "0123456789ab"),
        (SPLUNK, "0123456789ab"),
        (&format!("{SPLUNK} tag="), ""),
        ("awslogs awslogs-group=g", "0123456789abcdef"),
    ] {
        assert_eq!(plan(words).unwrap().tag(&fields).unwrap(), expected);
    }
}

#[test]
fn a_datetime_format_matches_the_dates_that_it_prints() {
    for (format, date, other) in [
        (
            "%Y-%m-%dT%H:%M:%S%L",
            "2026-12-31T23:59:59.001",
            "2026-13-31",
        ),
        (r"\[%b_%d,%y\]", "[May_01,17] x", "May_01,17"),
        ("^%A_%B_%I%p%z", "Saturday_October_11PM+0100", " Sunday"),
    ] {
        let words = format!("awslogs awslogs-group=g awslogs-datetime-format={format}");
        let Collector::CloudWatch(logs) = collector(&words) else {
            panic!("{words}");
        };
        let pattern = Regex::new(&logs.multiline_pattern.unwrap()).unwrap();
        assert!(
            pattern.is_match(date) && !pattern.is_match(other),
            "{format}"
        );
    }
}
