//! `awslogs`, against moto, which checks each request's signature.

use std::{fs, net::TcpStream};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::{lab::Lab, netns, wait};
use swarm_tests_netns::Swarm;

use super::{
    Collectors, DEADLINE, assert_hidden, command, lab, run, until_printed, write_certificate,
};
use crate::background::Background;

const REGION: &str = "eu-west-1";

struct Moto {
    _server: Background,
    url: String,
    /// The temporary keys of a role that may do everything: identifier, secret, session token.
    keys: [String; 3],
}

impl Moto {
    fn start(lab: &Lab) -> Self {
        let ip = lab.client_ip();
        let mut python = lab.client().command("python-with-moto");
        python.args(["-m", "moto.server", "--port=5000", &format!("--host={ip}")]);
        // The three calls below.
        python.env("INITIAL_NO_AUTH_ACTION_COUNT", "3");
        python.env("AWS_EC2_METADATA_DISABLED", "true");
        let server = Background::start(&mut python, lab.directory().join("moto"));
        let listens = || lab.client().run(|| Ok(TcpStream::connect((ip, 5000))?));
        wait::until("moto", DEADLINE, listens).unwrap();
        let url = format!("http://{ip}:5000");
        let call = |service: &str, form: &str| {
            let config = format!("aws-sigv4 aws:amz:{REGION}:{service}\nuser a:b\ndata {form}\n");
            curl(lab, &url, &config).unwrap()
        };
        let policy = |rest: &str| {
            format!(r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow",{rest}}}]}}"#)
        };
        let trust = policy(r#""Action":"sts:AssumeRole","Principal":{"AWS":"*"}"#);
        let rights = policy(r#""Action":"*","Resource":"*""#);
        call(
            "iam",
            &format!("Action=CreateRole&RoleName=node&AssumeRolePolicyDocument={trust}"),
        );
        call(
            "iam",
            &format!("Action=PutRolePolicy&RoleName=node&PolicyName=p&PolicyDocument={rights}"),
        );
        let role = "arn:aws:iam::123456789012:role/node";
        let reply = call(
            "sts",
            &format!("Action=AssumeRole&RoleArn={role}&RoleSessionName=test"),
        );
        let keys = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| {
            let (_, rest) = reply.split_once(&format!("<{name}>")).expect(&reply);
            rest.split_once('<').unwrap().0.to_owned()
        });
        Self {
            _server: server,
            url,
            keys,
        }
    }

    /// Waits until a stream of the group `g` has these messages.
    fn until(&self, lab: &Lab, stream: &str, expected: &[&str]) {
        let [id, secret, token] = &self.keys;
        let config = format!(
            "aws-sigv4 aws:amz:{REGION}:logs\nuser {id}:{secret}\nheader x-amz-security-token:{token}\n\
             header content-type:application/x-amz-json-1.1\n\
             header x-amz-target:Logs_20140328.GetLogEvents\ndata {}\n",
            json!({"logGroupName": "g", "logStreamName": stream})
        );
        let arrived = wait::until(&format!("the events of {stream}"), DEADLINE, || {
            let text = curl(lab, &self.url, &config)?;
            let reply: Value = serde_json::from_str(&text)?;
            let events = reply["events"].as_array().into_iter().flatten();
            let messages: Vec<&Value> = events.map(|event| &event["message"]).collect();
            ensure!(messages == expected, "{text:.3000}");
            Ok(())
        });
        arrived.unwrap();
    }
}

/// The options are in a file, so that no key is on a command line.
fn curl(lab: &Lab, url: &str, config: &str) -> anyhow::Result<String> {
    let file = lab.directory().join("curl");
    fs::write(&file, config)?;
    let mut curl = lab.client().command("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        url,
        "--config",
    ]);
    netns::run(curl.arg(file))
}

fn restart_agent(lab: &mut Lab, variables: &[(&str, &str)]) {
    let host = lab.host_mut(1);
    host.kill_agent().unwrap();
    for (name, value) in variables {
        host.set_variable(name, value);
    }
    host.spawn_agent().unwrap();
}

#[test]
fn awslogs_sends_signed_events_with_keys_from_each_source() {
    let mut lab = lab();
    let moto = Moto::start(&lab);
    let [id, secret, token] = &moto.keys;
    let host = lab.host_mut(1);
    host.set_variable("AWS_ACCESS_KEY_ID", id);
    host.set_variable("AWS_SECRET_ACCESS_KEY", secret);
    host.set_variable("AWS_SESSION_TOKEN", token);
    let mut swarm = Swarm::on(lab).unwrap();
    let lab = &mut swarm.lab;
    let anywhere = format!(
        "awslogs awslogs-endpoint={} awslogs-group=g awslogs-force-flush-interval-seconds=1",
        moto.url
    );
    let log = format!("{anywhere} awslogs-region={REGION}");

    // Its lines wait until the next container has created the group.
    let waiting = run(
        lab,
        "waiting",
        &log,
        "echo one; echo; printf '%020000d\\n' 0",
    )
    .unwrap();
    let warning = "log group g: CreateLogStream: ResourceNotFoundException";
    until_printed(lab.host(1), "logs waiting", warning);
    let joined =
        format!("{log} awslogs-create-group=true awslogs-datetime-format=^%Y-%m tag=joined");
    let script = r"printf '2026-01 a\n at b\n2026-02 c\n'";
    let words = command(lab, "service create", "joined", &joined, script);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    lab.host(1).swarm(&words).unwrap();
    moto.until(lab, "joined", &["2026-01 a\n at b\n", "2026-02 c\n"]);
    until_printed(lab.host(1), "service logs joined", "2026-02 c");
    moto.until(lab, &waiting, &["one", &"0".repeat(20_000)]);
    assert_hidden(lab.host(1), secret);

    restart_agent(lab, &[("AWS_SECRET_ACCESS_KEY", "wrong")]);
    run(lab, "wrong", &log, "echo lost").unwrap();
    until_printed(lab.host(1), "logs wrong", "CreateLogStream: 403");
    assert_hidden(lab.host(1), token);

    write_certificate(lab);
    let keys = json!({"AccessKeyId": id, "SecretAccessKey": secret, "Token": token});
    let _metadata = Collectors::start(lab, &keys.to_string());
    let mock = format!("http://{}:8169", lab.client_ip());
    let task = format!("{mock}/task");
    let of_task = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &task),
    ];
    let of_instance = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", ""),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &mock),
        ("AWS_EC2_METADATA_DISABLED", ""),
    ];
    for (name, variables, log) in [
        (
            "task",
            &of_task[..],
            format!("{log} awslogs-format=json/emf"),
        ),
        ("instance", &of_instance[..], anywhere),
    ] {
        restart_agent(lab, variables);
        run(
            lab,
            name,
            &format!("{log} awslogs-stream={name}"),
            "echo {}",
        )
        .unwrap();
        moto.until(lab, name, &["{}"]);
    }
}

#[test]
fn awslogs_trusts_aws_ca_bundle_and_keeps_its_keys_when_a_refresh_fails() {
    let mut lab = lab();
    let bundle = write_certificate(&lab).display().to_string();
    let keys = json!({"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "session"});
    let collectors = Collectors::start(&lab, &keys.to_string());
    let url = format!("https://{}:8443", lab.client_ip());
    let host = lab.host_mut(1);
    host.set_variable("AWS_CA_BUNDLE", &bundle);
    host.set_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{url}/keys"));
    host.spawn_agent().unwrap();
    let log = format!(
        "awslogs awslogs-endpoint={url} awslogs-region={REGION} awslogs-group=g \
         awslogs-force-flush-interval-seconds=1 awslogs-multiline-pattern=^{{"
    );
    run(&lab, "json", &log, r"printf '{\n}\n{}\n'").unwrap();
    assert_eq!(collectors.until("awslogs", "", 2), ["{\n}\n", "{}\n"]);
}
