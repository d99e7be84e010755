//! Stores that need files: a real sshd, and rest-server with a certificate of its own.

use std::net::TcpStream;

use swarm_testkit::lab::find_binary;

use super::*;
use crate::{background::Background, cli::remote::sshd::Sshd};

const REST_PORT: u16 = 8000;

fn write_secret(swarm: &Swarm, address: &str, lines: &str) -> String {
    let file = swarm.lab.directory().join("backup.env");
    fs::write(&file, variables(address) + lines).unwrap();
    file.display().to_string()
}

/// Restores the swarm on host3, which has nothing but the file.
fn assert_recovery(swarm: &Swarm, file: &str) {
    let host = swarm.lab.host(3);
    let restore = format!("restore --advertise-addr={} --from={file}", host.ip());
    run(host, &restore).unwrap();
    run(host, "restore --resume").unwrap();
    assert_eq!(fs::read(data_dir(swarm, 3).join("rows")).unwrap(), b"1");
}

fn notes_of_list(swarm: &Swarm) -> String {
    let mut list = swarm.manager().swarm_command();
    String::from_utf8(list.args(["backup", "ls"]).output().unwrap().stderr).unwrap()
}

#[test]
fn the_file_alone_opens_an_sftp_store_and_only_that_of_its_known_host() {
    let swarm = add_database(swarm_beside(2, 1), "");
    let directory = swarm.lab.directory().join("sshd");
    let sshd = Sshd::start(swarm.manager(), &directory, Path::new("/bin/false"));
    let server = sshd.url().replace("ssh:", "sftp:");
    let address = format!("{server}/{}/store", directory.display());
    let write = |known_hosts: &str| {
        let lines = format!(
            "SSH_KEY_DATA='{}'\nSSH_KNOWN_HOSTS_DATA='{known_hosts}'\n",
            sshd.key()
        );
        write_secret(&swarm, &address, &lines)
    };

    let file = write(&sshd.known_hosts().replace('[', "[other."));
    swarm.run(&format!("{TURN_ON} {file}")).unwrap();
    until_status(swarm.manager(), "Host key verification failed");

    write(&sshd.known_hosts());
    swarm.run(&format!("secret update offsite {file}")).unwrap();
    back_up(&swarm);
    assert!(!notes_of_list(&swarm).contains("a recovery needs"));
    assert_recovery(&swarm, &file);
}

/// Serves over TLS in the namespace of the lab's client. Returns the path of its certificate too.
fn start_rest_server(swarm: &Swarm) -> (Background, PathBuf) {
    let (lab, directory) = (&swarm.lab, swarm.lab.directory());
    let made = rcgen::generate_simple_self_signed([lab.client_ip().to_string()]).unwrap();
    let (certificate, key) = (directory.join("rest.pem"), directory.join("rest.key"));
    fs::write(&certificate, made.cert.pem()).unwrap();
    fs::write(&key, made.signing_key.serialize_pem()).unwrap();

    let mut server = lab
        .client()
        .command(find_binary("restic-rest-server").unwrap());
    server.args(["--no-auth", "--tls"]);
    server.arg(format!("--listen={}:{REST_PORT}", lab.client_ip()));
    server.arg("--path").arg(directory.join("rest"));
    server.arg("--tls-cert").arg(&certificate);
    server.arg("--tls-key").arg(key);
    let server = Background::start(&mut server, directory.join("rest.log"));

    let address = (lab.client_ip(), REST_PORT);
    let connect = || lab.client().run(|| Ok(TcpStream::connect(address)?));
    wait::until("rest-server", CONVERGE_TIMEOUT, connect).unwrap();
    (server, certificate)
}

#[test]
fn rest_servers_depth_is_explained_and_its_certificate_is_listed_or_carried() {
    let swarm = add_database(swarm_beside(2, 1), "");
    let (_server, certificate) = start_rest_server(&swarm);
    let address = format!("rest:https://{}:{REST_PORT}/user", swarm.lab.client_ip());
    let by_path = format!("RESTIC_CACERT={}\n", certificate.display());

    let file = write_secret(&swarm, &format!("{address}/shop"), &by_path);
    swarm.run(&format!("{TURN_ON} {file}")).unwrap();
    until_status(swarm.manager(), "shorten its path to one level");

    let update = |lines: &str| {
        write_secret(&swarm, &address, lines);
        swarm.run(&format!("secret update offsite {file}")).unwrap();
        back_up(&swarm);
    };
    update(&by_path);
    let needed = format!("a recovery needs {}", certificate.display());
    assert!(notes_of_list(&swarm).contains(&needed));

    let content = fs::read_to_string(&certificate).unwrap();
    fs::remove_file(certificate).unwrap();
    update(&format!("RESTIC_CACERT_DATA='{content}'\n"));
    assert!(!notes_of_list(&swarm).contains("a recovery needs"));
    assert_recovery(&swarm, &file);
}
