//! A swarm from one file: `docs/tutorials/all-hosts-lost.md`, and a rehearsal.

use swarm_testkit::walkthrough;
use swarm_tests_netns::{PUBLISHED, run_with_stdin, until_page};

use super::{super::postgres::Writer, *};
use crate::stacks::lost_host::{check_indexes, shape};

/// Runs the guide's next command on a host, compares its output, and returns that.
fn follow<'g>(steps: &mut impl Iterator<Item = &'g str>, swarm: &Swarm, host: usize) -> String {
    let (step, host) = (steps.next().unwrap(), swarm.lab.host(host));
    let step = step.split("```").next().unwrap().replace("node5", "host5");
    let step = step.replace("198.51.100.1", &host.ip().to_string());
    let step = step.replace("postgres:18", "--publish=5432:5432 postgres");
    let (mut lines, mut client) = (step.lines(), host.swarm_command());
    client.args(lines.next().unwrap().split_whitespace());
    let output = client.current_dir(swarm.lab.directory()).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.success() || step.starts_with("status"),
        "{printed}"
    );
    for part in lines.flat_map(|it| it.split("...")) {
        assert!(
            shape(&printed).contains(&shape(part)),
            "{part:?} is not in: {printed}"
        );
    }
    printed
}

fn join(host: &Host, printed: &str) {
    let line = printed
        .lines()
        .find(|it| it.contains("join --token"))
        .unwrap();
    run(host, line.trim().split_once(' ').unwrap().1).unwrap();
}

#[test]
fn the_file_alone_brings_the_shop_of_the_guide_back_on_two_new_hosts() {
    let guide = include_str!("../../../../../docs/tutorials/all-hosts-lost.md").replace("\\\n", "");
    let mut steps = guide.split("\n$ swarm-manager ").skip(1);
    let mut swarm = swarm_beside(3, 2);
    let _store = ObjectStore::start(&swarm.lab).unwrap();
    walkthrough::push_postgres(&swarm.lab).unwrap();
    let (address, image) = (swarm.lab.free_ip(), swarm.lab.web_image());
    run(swarm.lab.host(2), &format!("pull {image}")).unwrap();
    swarm.run(&format!("pull {image}")).unwrap();
    swarm.run(&format!("tag {image} shop-web:1")).unwrap();
    run_with_stdin(
        swarm.manager().swarm_command(),
        &["secret", "create", "key", "-"],
        "4711",
    )
    .unwrap();
    let certificates = swarm.lab.directory().join("alice");
    for line in [
        "node promote host2 host3",
        "node update --label-add=disk=ssd host3",
        &format!("swarm update --ingress-address={address}"),
        &format!(
            "user create --role=view --address=localhost --output={} alice",
            certificates.display()
        ),
        &format!(
            "service create -q --name=web --replicas=2 --secret=key -p{PUBLISHED}:80 shop-web:1"
        ),
    ] {
        swarm.run(line).unwrap();
    }
    follow(&mut steps, &swarm, 1);
    let writer = Writer::start(&swarm, address);
    follow(&mut steps, &swarm, 1);
    writer.check("the first run");
    writer.losing_rows_of(|| {
        follow(&mut steps, &swarm, 1);
        let listed = follow(&mut steps, &swarm, 1);
        assert!(listed.contains("shop-web:1@sha256:"), "{listed}");
        for host in 1..=3 {
            swarm.lab.set_connected(host, false).unwrap();
            swarm.lab.host_mut(host).kill_agent().unwrap();
        }
    });

    let (manager, worker) = (swarm.lab.host(4), swarm.lab.host(5));
    join(worker, &follow(&mut steps, &swarm, 4));
    follow(&mut steps, &swarm, 4);
    until_prints(
        manager,
        "service ps --no-trunc web",
        "waiting for `restore --resume`",
    );
    assert_eq!(
        run(manager, "ps --quiet").unwrap() + &run(worker, "ps --quiet").unwrap(),
        ""
    );
    for _ in 0..3 {
        follow(&mut steps, &swarm, 4);
    }
    assert_eq!(steps.next(), None);
    writer.check("the restore");
    check_indexes(&swarm);
    until_page(&swarm.lab.client(), (address, PUBLISHED)).unwrap();
    until_prints(manager, "service ls --filter=name=web", "2/2");
    assert_eq!(
        run(manager, "service exec web busybox cat /run/secrets/key").unwrap(),
        "4711"
    );
    assert!(run(manager, "user ls").unwrap().contains("alice"));
    run(manager, "node rm host1 host2 host3").unwrap();
    run(manager, "backup run").unwrap();
    until_status(manager, "No problems");
}

fn assert_wrong_password_changes_nothing(host: &Host, store: &ObjectStore, restore: &str) {
    let wrong = store.file.with_file_name("wrong.env");
    fs::write(
        &wrong,
        fs::read_to_string(&store.file)
            .unwrap()
            .replace("horse", "mouse"),
    )
    .unwrap();
    let refused = refusal(host, &restore.replace("backup.env", "wrong.env"));
    assert!(
        refused.contains("wrong password") && refused.contains("Nothing was changed"),
        "{refused}"
    );
}

#[test]
fn a_rehearsal_leaves_the_living_swarm_and_its_store_alone() {
    let (swarm, store) = backed_up(2, "");
    let (address, image) = (swarm.lab.free_ip(), swarm.lab.web_image());
    swarm
        .run(&format!("swarm update --ingress-address={address}"))
        .unwrap();
    swarm
        .start(
            "cache",
            1,
            "--mount=src=keys,dst=/keys --label=swarm.volume.backup=none",
        )
        .unwrap();
    until_home(&swarm, "keys", 1, "ready");
    let job = "service create -d --name=job --mode=replicated-job --entrypoint=true";
    let words: Vec<&str> = job
        .split(' ')
        .chain(["--label=swarm.cron.schedule=@every 1s", &image])
        .collect();
    swarm.manager().swarm(&words).unwrap();
    back_up(&swarm);
    let list = "for it in state volume-data; do for kind in snapshots keys packs locks; do
        restic -r $RESTIC_REPOSITORY/$it list $kind --no-lock; done; done | sort";
    let stored = store.shell(list).unwrap();

    let (rehearsal, foreign) = (swarm.lab.host(3), swarm.lab.host(4));
    let restore = format!(
        "restore --advertise-addr={} --from={}",
        rehearsal.ip(),
        store.file.display()
    );
    assert_wrong_password_changes_nothing(rehearsal, &store, &restore);
    let printed = run(rehearsal, &restore).unwrap();
    assert!(
        printed.contains("volume adopt --empty keys NODE"),
        "{printed}"
    );
    until_status(rehearsal, "no task runs yet");
    run(
        rehearsal,
        "service update -d --constraint-rm=node.hostname==host1 cache",
    )
    .unwrap();
    assert!(refusal(rehearsal, "restore --resume").contains("wait"));
    until_prints(rehearsal, "service ls --filter=name=db", "1/1");
    assert_eq!(fs::read(data_dir(&swarm, 3).join("rows")).unwrap(), b"1");
    until_prints(
        rehearsal,
        "service ps --no-trunc cache",
        "is not in the backup",
    );
    run(rehearsal, "volume adopt --empty keys host3").unwrap();
    until_prints(rehearsal, "service ls --filter=name=cache", "1/1");
    until_status(
        rehearsal,
        "cron jobs, the ingress address and backups are off",
    );
    assert!(!run(rehearsal, "ps --all").unwrap().contains("job."));
    assert_eq!(
        api::get(rehearsal, "/swarm.v1/status").unwrap()["IngressAddresses"],
        serde_json::json!({})
    );
    until_status(swarm.manager(), "No problems");

    run(
        foreign,
        &format!("swarm init --advertise-addr={}", foreign.ip()),
    )
    .unwrap();
    run(foreign, &format!("{TURN_ON} {}", store.file.display())).unwrap();
    until_status(foreign, "the backups of another swarm");
    assert_eq!(store.shell(list).unwrap(), stored);
}
