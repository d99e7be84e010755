// Replies have the members that dockerd's have, and return what was sent.
//
// With RECORD=1 and dockerd at DOCKER_HOST, members.txt is written instead of read.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { test } = require("node:test");
const { IMAGE, SERVER, get, post, pull, request, run, task, until } = require("./engine.js");

const ROOT = `${__dirname}/../../../../..`;
const CAPTURES = `${ROOT}/swarm-manager/cli/tests/captures`;
const MEMBERS = `${__dirname}/members.txt`;
const read = (path) => fs.readFileSync(path, "utf8");

/** Objects whose keys are names of the user's or of the host's. */
const MAPS =
  /\.(Labels|Options|Containers|Services|Networks|Runtimes|IndexConfigs|Ports|ExposedPorts|PortBindings|stats)$/;

/** Members that are not compared. */
const EXCEPTIONS = [
  // The tests of round trips compare these, which depend on the request.
  /^\/(services|tasks)\S* (\[])?\.(Previous)?Spec\./,
  // containerd's snapshots have no such directories, also in dockerd.
  /\.GraphDriver\.Data\./,
  // These depend on the host's cgroups and disks.
  /\.(percpu_usage|max_usage|failcnt|KernelMemoryTCP)$|_recursive\[]/,
  // The data path writes no firewall rules.
  /^\/info \.FirewallBackend/,
  // The agent does not ask runtimes for their features.
  /^\/info \.Runtimes\.\*\.status/,
];

/** `ROUTE .Path.Of.Member` for each member of a reply. */
function members(route, value, path = "") {
  if (Array.isArray(value)) return value.flatMap((item) => members(route, item, `${path}[]`));
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([key, member]) =>
    MAPS.test(path)
      ? members(route, member, `${path}.*`)
      : [`${route} ${path}.${key}`, ...members(route, member, `${path}.${key}`)],
  );
}

/** The route of a path has `*` for the name of an object. */
function routeOf(path) {
  const plain = path.replace(/^\/v[\d.]+|\?.*/g, "");
  if (["/containers/json", "/images/json", "/system/df", "/swarm/unlockkey"].includes(plain)) return plain;
  return plain.replace(/^\/(images|distribution)\/.*\//, "/$1/*/").replace(/^(\/\w+)\/[^/]+/, "$1/*");
}

/** The members of the replies that the tests of the command line replay. */
function captured() {
  const files = fs.readdirSync(CAPTURES).filter((file) => file.endsWith(".http.json"));
  const exchanges = files.flatMap((file) => JSON.parse(read(`${CAPTURES}/${file}`)));
  const replies = exchanges.filter((it) => it.request.startsWith("GET") && it.status.includes("200"));
  return replies.flatMap((it) => members(routeOf(it.request.split(" ")[1]), it.response_body));
}

/** Makes objects of every kind in several states, and returns the paths that show them. */
async function populate() {
  const labelled = (Name, more) => ({ Name, Labels: { a: "1" }, ...more });
  await post("/networks/create", labelled("net", { Driver: "overlay" }));
  await post("/secrets/create", labelled("key", { Data: btoa("s") }));
  await post("/configs/create", labelled("conf", { Data: btoa("c") }));
  await post("/volumes/create", labelled("data"));
  const Mounts = [{ Type: "volume", Source: "data", Target: "/data" }];
  const service = (name, Command, more) =>
    labelled(name, {
      TaskTemplate: {
        ContainerSpec: { Image: IMAGE, Command, Mounts },
        Networks: [{ Target: "net" }],
        RestartPolicy: { Condition: "none" },
      },
      ...more,
    });
  const settings = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } };
  await post("/services/create", service("web", SERVER, settings));
  await post("/services/create", service("job", ["sh", "-c", "exit 3"], { Mode: { ReplicatedJob: {} } }));
  const idle = (command) =>
    service("idle", [command], { RollbackConfig: { Monitor: 1 }, Mode: { Replicated: { Replicas: 0 } } });
  await post("/services/create", idle("true"));
  const Healthcheck = { Test: ["CMD", "true"], Interval: 100e6 };
  await run("box", { Healthcheck, ExposedPorts: { "80/tcp": {} }, HostConfig: { Mounts, PublishAllPorts: true } });
  const exec = await post("/containers/box/exec", {
    Cmd: ["sh", "-c", "echo >/tmp/new"],
    User: "0",
    AttachStdout: true,
  });
  await post(`/exec/${exec.Id}/start`, {});
  const [running] = await Promise.all([task("web", "running"), task("job", "failed")]);
  for (const query of ["", "&rollback=previous"]) {
    await post(`/services/idle/update?version=${(await get("/services/idle")).Version.Index}${query}`, idle("false"));
  }
  await until("the update", async () => (await get("/services/idle")).UpdateStatus?.CompletedAt);
  await until("a probe", async () => (await get("/containers/box/json")).State.Health?.Log?.length);
  return `/info /version /swarm /swarm/unlockkey /system/df /nodes /nodes/${running.NodeID}
    /services?status=true /services/web /services/job /services/idle /tasks /tasks/${running.ID}
    /secrets /secrets/key /configs /configs/conf /volumes /volumes/data
    /networks /networks/net?verbose=true /networks/bridge
    /images/json /images/${IMAGE}/json /images/${IMAGE}/history /distribution/${IMAGE}/json
    /containers/json?size=1 /containers/box/json?size=1 /containers/box/top /containers/box/changes
    /containers/box/stats?stream=0 /exec/${exec.Id}/json`.split(/\s+/);
}

test("replies have every member that dockerd's have", async () => {
  const found = new Set();
  for (const path of await populate()) {
    for (const member of members(routeOf(path), await get(`/v1.51${path}`))) found.add(member);
  }
  const isCompared = (member) => !EXCEPTIONS.some((it) => it.test(member));
  if (process.env.RECORD) {
    const known = new Set(captured());
    const further = [...found].filter((it) => !known.has(it) && isCompared(it));
    fs.writeFileSync(MEMBERS, `${further.sort().join("\n")}\n`);
  }
  const wanted = new Set([...captured(), ...read(MEMBERS).trimEnd().split("\n")]);
  assert(wanted.size > 500, `only ${wanted.size} members are recorded`);
  assert.deepEqual([...wanted].filter((it) => !found.has(it) && isCompared(it)).sort(), []);
});

/** The same without the members that `sent` lacks. */
function restricted(shown, sent) {
  if (Array.isArray(shown)) return shown.map((item, index) => restricted(item, sent?.[index]));
  if (typeof shown !== "object" || !shown || !sent) return shown;
  return Object.fromEntries(Object.keys(sent).map((key) => [key, restricted(shown[key], sent[key])]));
}

/** The request with every field, less those whose names match. */
function whole(kind, leftOut) {
  const text = read(`${ROOT}/lib/api/tests/requests/${kind}.json`);
  return JSON.parse(text, (name, value) => (leftOut.test(name) ? undefined : value));
}

test("a service with every setting comes back, and is made again", async () => {
  // dockerd 28.5 drops these.
  const sent = whole("service", /CreateMountpoint|ReadOnly\w+Recursive|Swap/);
  const { ContainerSpec, Networks } = sent.TaskTemplate;
  ContainerSpec.Secrets[0].SecretID = (await post("/secrets/create", { Name: "whole", Data: btoa("s") })).ID;
  ContainerSpec.Configs[0].ConfigID = (await post("/configs/create", { Name: "whole", Data: btoa("c") })).ID;
  Networks[0].Target = (await post("/networks/create", { Name: "whole", Driver: "overlay" })).Id;
  await post("/services/create", sent);
  const { Spec } = await get("/services/whole");
  assert.deepEqual(restricted(Spec, sent), sent);
  const copy = { ...Spec, Name: "copy" };
  await post("/services/create", copy);
  assert.deepEqual((await get("/services/copy")).Spec, copy);
});

test("a service without settings gets only dockerd's", async () => {
  const Mode = { Replicated: { Replicas: 0 } };
  await post("/services/create", { Name: "bare", Mode, TaskTemplate: { ContainerSpec: { Image: IMAGE } } });
  const TaskTemplate = { ContainerSpec: { Image: IMAGE, Isolation: "default" }, ForceUpdate: 0, Runtime: "container" };
  assert.deepEqual((await get("/services/bare")).Spec, { Name: "bare", Labels: {}, TaskTemplate, Mode });
});

test("a container with every setting comes back, and is made again", async () => {
  // These exclude another setting, or depend on the host's devices and cgroups.
  const leftOut = /Disable|AutoRemove|UTSMode|Links|NanoCpus|Cpu(Percent|Realtime|set)|Blkio|DeviceRequests|Swap/;
  const sent = { ...whole("container", leftOut), Image: IMAGE };
  const Config = [{ Subnet: "10.9.0.0/24" }, { Subnet: "fd00:9::/64" }];
  await post("/networks/create", { Name: "front", EnableIPv6: true, IPAM: { Config } });
  await pull();
  await post("/containers/create?name=other", { Image: IMAGE, Cmd: ["true"] });
  const create = async (settings) => {
    await post("/containers/create?name=whole", settings);
    const { Config, HostConfig, NetworkSettings } = await get("/v1.51/containers/whole/json");
    await request("DELETE", "/containers/whole");
    // The names include the identifier.
    delete NetworkSettings.Networks.front.DNSNames;
    return { ...Config, HostConfig, NetworkingConfig: { EndpointsConfig: NetworkSettings.Networks } };
  };
  const shown = await create(sent);
  const Env = shown.Env.filter((it) => !it.startsWith("PATH="));
  assert.deepEqual(restricted({ ...shown, Env }, sent), sent);
  assert.deepEqual(await create(shown), shown);
});
