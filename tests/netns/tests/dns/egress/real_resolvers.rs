//! The resolvers that real programs have, in a task's network: glibc, musl, c-ares, Go, Netty and nginx.
//! Each looks up an outside name whose alias outlives its address, then a service, then that name again.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    path::PathBuf,
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Task};

use super::{compile, start};

const OUTSIDE: &str = "cached.example.org";
const NAMES: [&str; 3] = [OUTSIDE, "peer", OUTSIDE];
/// The libraries below `/usr/share/java` that the client needs.
const JARS: &str = "netty-buffer netty-codec netty-codec-dns netty-common netty-handler netty-resolver \
    netty-resolver-dns netty-transport jctools-core";
const NGINX: &str = "daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    resolver 127.0.0.11 ipv6=off;
    server {
        listen 127.0.0.1:8000;
        location /once { proxy_pass http://once.example.org:7000; }
        location /each { proxy_pass http://$arg_name:7000; }
    }
}";

/// Runs programs of this machine with the network and the `resolv.conf` of a task.
struct Clients {
    netns: Netns,
    directory: PathBuf,
}

impl Clients {
    fn new(task: &Task, directory: PathBuf) -> Result<Self> {
        fs::write(
            directory.join("resolv.conf"),
            task.exec(&["cat", "/etc/resolv.conf"])?,
        )?;
        Ok(Self {
            netns: task.netns(),
            directory,
        })
    }

    fn command(&self, words: &[&str]) -> Command {
        let script = r#"mount --bind resolv.conf /etc/resolv.conf && exec env "$@""#;
        let mut command = self.netns.command("unshare");
        command
            .args(["--mount", "sh", "-c", script, "sh"])
            .args(words);
        command.current_dir(&self.directory);
        command
    }

    fn glibc_and_musl(&self) -> Result<()> {
        for compiler in ["cc", "musl-gcc"] {
            compile(
                compiler,
                &self.directory.join(compiler),
                include_str!("client.c"),
                &["-static"],
            )?;
            run(&mut self.command(&[&format!("./{compiler}"), OUTSIDE, "2", "peer"]))?;
        }
        Ok(())
    }

    /// Node.js brings a c-ares that sends cookies, which Debian 12's does not.
    fn c_ares(&self) -> Result<()> {
        let node = run(Command::new("node").args(["-p", "process.execPath"]))?;
        let prefix = node.trim().strip_suffix("/bin/node").context("no prefix")?;
        let flags = format!("-I{prefix}/include -L{prefix}/lib -Wl,-rpath,{prefix}/lib -lcares");
        let flags: Vec<&str> = flags.split(' ').collect();
        compile(
            "cc",
            &self.directory.join("c_ares"),
            include_str!("c_ares.c"),
            &flags,
        )?;
        run(self.command(&["./c_ares"]).args(NAMES)).map(drop)
    }

    /// `promtool` is written in Go. Its resolver has no cache.
    fn go(&self) -> Result<()> {
        for name in NAMES {
            let words = ["GODEBUG=netdns=go", "promtool", "query", "instant"];
            run(self
                .command(&words)
                .args([&format!("http://{name}:7000"), "up"]))?;
        }
        Ok(())
    }

    fn netty(&self) -> Result<()> {
        fs::write(
            self.directory.join("Netty.java"),
            include_str!("Netty.java"),
        )?;
        let jars: Vec<_> = JARS
            .split(' ')
            .map(|jar| format!("/usr/share/java/{jar}.jar"))
            .collect();
        run(self
            .command(&["java", "-cp", &jars.join(":"), "Netty.java"])
            .args(NAMES))
        .map(drop)
    }

    fn nginx(&self) -> Result<()> {
        fs::write(self.directory.join("nginx.conf"), NGINX)?;
        let mut nginx = self.command(&["nginx", "-p", ".", "-e", "stderr", "-c", "nginx.conf"]);
        let mut nginx = nginx.stdin(Stdio::null()).spawn()?;
        let checked = self.requests_through_nginx();
        nginx.kill()?;
        nginx.wait()?;
        checked
    }

    fn requests_through_nginx(&self) -> Result<()> {
        let get = |path: &str| {
            let url = format!("http://127.0.0.1:8000/{path}");
            run(self
                .netns
                .command("curl")
                .args(["-sSf", "--noproxy", "*", &url]))
        };
        let resolved_once = wait::until("nginx to listen", CONVERGE_TIMEOUT, || get("once"))?;
        let first = get(&format!("each?name={OUTSIDE}"))?;
        get("each?name=peer")?;
        wait::until("nginx to resolve the name again", CONVERGE_TIMEOUT, || {
            let next = get(&format!("each?name={OUTSIDE}")).unwrap();
            ensure!(next != first, "{next}");
            Ok(())
        })?;
        assert_eq!(get("once")?, resolved_once);
        Ok(())
    }
}

/// Replies at port 7000 as Prometheus does, with the address that the client has connected to.
fn serve_http(netns: &Netns) -> Result<()> {
    let listener = netns.run(|| Ok(TcpListener::bind("0.0.0.0:7000")?))?;
    thread::spawn(move || -> Result<()> {
        loop {
            let (mut stream, _) = listener.accept()?;
            let mut lines = BufReader::new(&stream).lines();
            lines.find(|line| line.as_ref().is_ok_and(String::is_empty));
            let body = format!(
                r#"{{"status":"success","at":"{}","data":{{"resultType":"vector","result":[]}}}}"#,
                stream.local_addr()?
            );
            let head = format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes())?;
            // A close with the request's body unread would reset the connection.
            let _closed = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    Ok(())
}

fn all_resolvers_work(labels: &str) -> Result<()> {
    let (swarm, _outside, web) = start(labels)?;
    let peer = swarm.start("peer", 1, "--network=app")?;
    let closing = peer.netns().run(|| Ok(TcpListener::bind("[::]:443")?))?;
    thread::spawn(move || closing.incoming().for_each(drop));
    serve_http(&peer.netns())?;
    serve_http(&swarm.lab.client())?;
    wait::until("the service's name", CONVERGE_TIMEOUT, || {
        super::connect(&web, (super::lookup(&web, "peer")?, 443))
    })?;

    let clients = Clients::new(&web, swarm.lab.directory().join("clients"))?;
    clients.glibc_and_musl().context("glibc and musl")?;
    clients.c_ares().context("c-ares")?;
    clients.go().context("Go")?;
    clients.netty().context("Netty")?;
    clients.nginx().context("nginx")
}

#[test]
fn six_resolvers_follow_an_alias_past_its_ttl_and_find_services() -> Result<()> {
    all_resolvers_work("")
}

#[test]
fn six_resolvers_do_the_same_under_a_rule_by_name() -> Result<()> {
    all_resolvers_work(&format!(
        "--label=swarm.policy.egress={OUTSIDE}:443,{OUTSIDE}:7000,once.example.org:7000"
    ))
}
