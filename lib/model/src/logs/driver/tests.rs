//! Tables of log drivers and their options.

use alloc::string::ToString as _;

use super::*;

fn driver(name: &str, options: &[(&str, &str)]) -> LogDriver {
    let options = options.iter();
    LogDriver {
        name: name.to_owned(),
        options: options
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect(),
    }
}

#[test]
fn any_other_name_is_a_plugin_whose_options_are_its_own() {
    for name in drivers().chain(["", "none", "gcplogs", "etwlogs"]) {
        assert_eq!(plugin(&driver(name, &[])), None);
    }
    let options = [
        ("loki-url", "http://loki"),
        ("tag", "{{.ID | upper}}"),
        ("max-size", "1k"),
        ("cache-max-file", "7"),
        ("mode", "non-blocking"),
    ];
    let plan = LogPlan::of(Some(&driver("grafana/loki:3", &options))).unwrap();
    assert_eq!(plan.target, LogTarget::Plugin("grafana/loki:3".into()));
    assert_eq!((plan.max_size, plan.max_files), (None, Some(7)));
    assert_eq!(plan.buffer_bytes, Some(DEFAULT_BUFFER));
    assert!(plan.tag.is_none() && !plan.no_files);
    let uncached = driver("loki", &[("cache-disabled", "true")]);
    assert!(LogPlan::of(Some(&uncached)).unwrap().no_files);
}

#[test]
fn drivers_and_options_that_cannot_be_honoured_are_refused_by_name() {
    for (name, options, expected) in [
        (
            "gcplogs",
            &[][..],
            "the log driver 'gcplogs' is not supported",
        ),
        (
            "json file",
            &[],
            "logger: no log driver named 'json file' is registered",
        ),
        (
            "json-file",
            &[("compress", "maybe")],
            "invalid log opt 'compress': 'maybe' is neither true nor false",
        ),
        (
            "journald",
            &[("max-size", "1m")],
            "unknown log opt 'max-size' for journald log driver",
        ),
        (
            "syslog",
            &[("cache-env", "a")],
            "log opt 'cache-env' is not supported",
        ),
        (
            "json-file",
            &[("max-size", "big")],
            "invalid log opt 'max-size': invalid size: 'big'",
        ),
        (
            "local",
            &[("max-file", "0")],
            "invalid log opt 'max-file': max-file cannot be less than 1",
        ),
        (
            "syslog",
            &[("syslog-address", "sctp://192.0.2.1:514")],
            "invalid log opt 'syslog-address': unsupported scheme: 'sctp'",
        ),
        (
            "syslog",
            &[("syslog-address", "tcp://logs:many")],
            "invalid log opt 'syslog-address': 'logs:many' is not a host with a port",
        ),
        (
            "syslog",
            &[("syslog-facility", "24")],
            "invalid log opt 'syslog-facility': invalid syslog facility",
        ),
        (
            "json-file",
            &[("tag", "{{.ID | upper}}")],
            "'.ID | upper' in log opt 'tag' is not supported",
        ),
    ] {
        let refused = LogPlan::of(Some(&driver(name, options))).unwrap_err();
        assert_eq!(refused.to_string(), expected);
    }
}

#[test]
fn options_are_read() {
    let options = [
        ("max-size", "10m"),
        ("max-file", "2"),
        ("labels", "a,b"),
        ("env", "E"),
    ];
    let plan = LogPlan::of(Some(&driver("json-file", &options))).unwrap();
    assert_eq!((plan.max_size, plan.max_files), (Some(10 << 20), Some(2)));
    let labels = [("b", "1"), ("c", "2")].map(|(a, b)| (a.to_owned(), b.to_owned()));
    let env = ["E=x=y".to_owned(), "F=z".to_owned()];
    let found = plan.attributes(&labels.into(), &env);
    let expected = [("E", "x=y"), ("b", "1")].map(|(a, b)| (a.to_owned(), b.to_owned()));
    assert_eq!(found, expected.into());

    let local = LogPlan::of(Some(&driver("local", &[]))).unwrap();
    assert_eq!((local.max_size, local.max_files), (Some(20 << 20), Some(5)));
    let unlimited = driver("json-file", &[("max-size", "-1")]);
    assert_eq!(LogPlan::of(Some(&unlimited)).unwrap().max_size, Some(0));
    assert_eq!(LogPlan::of(None).unwrap().max_size, None);
}

#[test]
fn syslog_servers_are_named_by_address_and_facility() {
    for (address, facility, expected) in [
        ("", "", ("", 3)),
        ("udp://192.0.2.1", "local7", ("udp://192.0.2.1:514", 23)),
        ("udp://192.0.2.1:99", "0", ("udp://192.0.2.1:99", 0)),
        ("tcp://logs.example", "", ("tcp://logs.example:514", 3)),
        ("tcp://[::1]:99", "", ("tcp://[::1]:99", 3)),
        ("udp://[::1]", "", ("udp://[::1]:514", 3)),
        ("udp://::1", "", ("udp://[::1]:514", 3)),
        ("unix:///run/log", "", ("unix:///run/log", 3)),
        ("unixgram:///dev/log", "mail", ("unixgram:///dev/log", 2)),
    ] {
        let options = [("syslog-address", address), ("syslog-facility", facility)];
        let plan = LogPlan::of(Some(&driver("syslog", &options))).unwrap();
        let target = LogTarget::Syslog {
            address: expected.0.to_owned(),
            facility: expected.1,
            format: SyslogFormat::Unix,
            tls: None,
        };
        assert_eq!(plan.target, target);
    }
}

#[test]
fn options_of_tls_that_would_have_no_effect_are_refused() {
    let secure = ("syslog-address", "tcp+tls://logs");
    for (options, expected) in [
        (
            [("syslog-address", "tcp://logs"), (TLS_CA_CERT, "/ca")],
            "it needs a syslog-address with tcp+tls://",
        ),
        ([secure, (TLS_CA_CERT, "ca")], "the path is not absolute"),
        ([secure, (TLS_CERT, "/cert")], "it needs syslog-tls-key"),
        ([secure, (TLS_KEY, "/key")], "it needs syslog-tls-cert"),
        (
            [secure, ("syslog-format", "json")],
            "rfc5424 and rfc5424micro",
        ),
    ] {
        let refused = LogPlan::of(Some(&driver("syslog", &options))).unwrap_err();
        assert!(refused.to_string().ends_with(expected), "{refused}");
    }
}

#[test]
fn tags_are_templates() {
    let fields = TagFields {
        id: "0123456789abcdef",
        name: "web.1.t",
        image: "nginx:1",
        image_id: "sha256:fedcba9876543210",
        command: "nginx -g",
        hostname: "h1",
        labels: Some(&[("a.b".to_owned(), "shop".to_owned())].into()),
    };
    for (name, tag, expected) in [
        ("json-file", "", None),
        ("journald", "", Some("0123456789ab")),
        ("syslog", "web", Some("web")),
        (
            "syslog",
            "{{.ImageID}} {{.Command}}",
            Some("fedcba987654 nginx -g"),
        ),
        (
            "syslog",
            "{{.Hostname}}{{.ContainerName}}",
            Some("h1/web.1.t"),
        ),
        (
            "syslog",
            r#"{{ index .ContainerLabels "a.b" }}"#,
            Some("shop"),
        ),
        (
            "local",
            "{{.ImageName}}/{{ .Name }}!",
            Some("nginx:1/web.1.t!"),
        ),
        ("json-file", "{{.FullID}}", Some("0123456789abcdef")),
    ] {
        let plan = LogPlan::of(Some(&driver(name, &[("tag", tag)]))).unwrap();
        assert_eq!(plan.tag(&fields).as_deref(), expected, "{name} {tag}");
    }
}

#[test]
fn modes_compression_and_the_cache_are_read() {
    let non_blocking = ("mode", "non-blocking");
    for (name, options, expected) in [
        ("", &[("mode", "blocking")][..], (None, false, false, None)),
        ("", &[non_blocking], (Some(1_000_000), false, false, None)),
        (
            "journald",
            &[non_blocking, ("max-buffer-size", "4m")],
            (Some(4 << 20), false, false, None),
        ),
        ("", &[("compress", "True")], (None, true, false, None)),
        ("local", &[], (None, true, false, Some(5))),
        ("local", &[("compress", "0")], (None, false, false, Some(5))),
        (
            "",
            &[("cache-disabled", "true"), ("cache-max-file", "7")],
            (None, false, false, None),
        ),
        (
            "syslog",
            &[("cache-disabled", "true")],
            (None, false, true, None),
        ),
        (
            "syslog",
            &[("cache-max-file", "7"), ("cache-compress", "true")],
            (None, true, false, Some(7)),
        ),
        ("none", &[("max-size", "1m")], (None, false, true, None)),
    ] {
        let plan = LogPlan::of(Some(&driver(name, options))).unwrap();
        let found = (
            plan.buffer_bytes,
            plan.compress,
            plan.no_files,
            plan.max_files,
        );
        assert_eq!(found, expected, "{name} {options:?}");
    }
    for (options, expected) in [
        (&[("mode", "fast")][..], "neither blocking nor non-blocking"),
        (&[("labels-regex", "(")], "not a valid regular expression"),
        (&[("max-buffer-size", "1m")], "it needs mode=non-blocking"),
        (
            &[non_blocking, ("max-buffer-size", "x")],
            "invalid size: 'x'",
        ),
        (
            &[("compress", "true"), ("max-file", "1")],
            "a max-file of 2 or more",
        ),
    ] {
        let refused = LogPlan::of(Some(&driver("", options))).unwrap_err();
        assert!(refused.to_string().ends_with(expected), "{refused}");
    }
}

#[test]
fn regular_expressions_select_labels_and_variables() {
    let options = [("labels-regex", r"^com\.\w+$"), ("env-regex", "(?i)app")];
    let plan = LogPlan::of(Some(&driver("", &options))).unwrap();
    let labels = ["com.a", "com.a.b"].map(|name| (name.to_owned(), String::new()));
    let env = ["MY_APP=1".to_owned(), "OTHER=app".to_owned()];
    let found = plan.attributes(&labels.into(), &env);
    assert_eq!(found.keys().collect::<Vec<_>>(), ["MY_APP", "com.a"]);
}

#[test]
fn the_default_of_a_node_completes_a_driver_of_the_same_name() {
    let default = driver("local", &[("max-file", "2"), ("tag", "node")]);
    let (tag, other) = ([("tag", "own")], driver("syslog", &[]));
    let merged = driver("local", &[("max-file", "2"), ("tag", "own")]);
    for (own, expected) in [
        (None, &default),
        (Some(driver("", &tag)), &merged),
        (Some(driver("local", &tag)), &merged),
        (Some(other.clone()), &other),
    ] {
        assert_eq!(with_default(own.clone(), None), own);
        assert_eq!(with_default(own, Some(&default)).as_ref(), Some(expected));
    }
}
