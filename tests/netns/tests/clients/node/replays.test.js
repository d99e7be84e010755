// Requests in the form that programs which cannot run here give them.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const Docker = require("dockerode");
const { IMAGE, SERVER, get, post, run, socketPath, task } = require("./engine.js");

const docker = new Docker({ socketPath, version: "v1.44" });

test("CapRover installs itself and deploys", async () => {
  const [node] = await docker.listNodes();
  await docker.createNetwork({ Name: "captain", CheckDuplicate: true, Driver: "overlay", Attachable: true });
  const secret = await docker.createSecret({ Name: "salt", Data: btoa("s") });
  const bind = { Source: "/usr/share", Target: "/share", Type: "bind", ReadOnly: false, Consistency: "default" };
  const service = await docker.createService({
    name: "captain",
    TaskTemplate: {
      ContainerSpec: { Image: IMAGE, Command: SERVER, Mounts: [bind] },
      Resources: { Reservation: { MemoryBytes: 100 << 20 } },
      Placement: { Constraints: [`node.id == ${node.ID}`] },
      LogDriver: { Name: "json-file", Options: { "max-size": "512m" } },
    },
    EndpointSpec: { Ports: ["tcp", "udp"].map((Protocol) => ({ Protocol, TargetPort: 80, PublishedPort: 3000 })) },
  });
  await task("captain", "running");

  const { Spec, Version } = await service.inspect();
  Spec.TaskTemplate.Networks = [{ Target: "captain" }];
  Object.assign(Spec.TaskTemplate.ContainerSpec, {
    Labels: { randomLabelForceUpdate: "1" },
    Secrets: [{ File: { Name: "salt", UID: "0", GID: "0", Mode: 0o444 }, SecretID: secret.id, SecretName: "salt" }],
  });
  const authconfig = { username: "", password: "", serveraddress: "docker.io/v1" };
  await service.update({ ...Spec, UpdateConfig: { Order: "stop-first" }, version: Version.Index, authconfig });
  await task("captain", "running", (it) => it.Spec.ContainerSpec.Secrets && it.Spec.Networks);
});

test("Dokploy deploys twice", async () => {
  const ContainerSpec = { Image: IMAGE, Command: SERVER, Env: [], Mounts: [], HealthCheck: { Test: ["NONE"] } };
  const settings = {
    Name: "site",
    TaskTemplate: { ContainerSpec, Placement: { Constraints: [] }, Resources: { Limits: {}, Reservations: {} } },
    Mode: { Replicated: { Replicas: 1 } },
    EndpointSpec: { Ports: [] },
    UpdateConfig: { Parallelism: 1, Order: "start-first" },
  };
  const service = await docker.createService(settings);
  await task("site", "running");
  const { Spec, Version } = await service.inspect();
  const TaskTemplate = { ...settings.TaskTemplate, ForceUpdate: Spec.TaskTemplate.ForceUpdate + 1 };
  await service.update({ version: Version.Index, ...settings, TaskTemplate });
  await task("site", "running", (it) => it.Spec.ForceUpdate === 1);
});

test("Portainer edits a service and a node", async () => {
  const mount = { Type: "bind", Source: "/usr/share", Target: "/share" };
  const ContainerSpec = { Image: "other:1", Mounts: [{ ...mount, $$hashKey: "object:1" }] };
  await post("/services/create", {
    Name: "form",
    Mode: { Replicated: { Replicas: 0 } },
    TaskTemplate: { ContainerSpec },
  });
  const { Spec, Version } = await get("/services/form");
  assert.deepEqual(Spec.TaskTemplate.ContainerSpec.Mounts, [mount]);
  Spec.TaskTemplate.ContainerSpec.Image = IMAGE;
  await post(`/services/form/update?version=${Version.Index}`, { ...Spec, registryId: 1 });
  assert.deepEqual((await get("/services/form")).Spec, Spec);

  const [node] = await get("/nodes");
  const { Plugins } = await get("/info");
  for (const kind of ["Log", "Network", "Volume"]) {
    const names = node.Description.Engine.Plugins.filter((it) => it.Type === kind).map((it) => it.Name);
    assert.deepEqual(names, Plugins[kind].toSorted());
  }
  const edited = { ...node.Spec, Labels: { rack: "1" } };
  await post(`/nodes/${node.ID}/update?version=${node.Version.Index}`, {
    ...edited,
    Id: node.ID,
    Version: node.Version.Index,
  });
  assert.deepEqual((await get(`/nodes/${node.ID}`)).Spec, edited);
});

test("docker-java runs a command", async () => {
  await run("java");
  const unset = { AttachStdin: null, Tty: null, Privileged: null, User: null, Env: null, WorkingDir: null };
  const command = { containerId: "java", AttachStdout: true, AttachStderr: true, Cmd: ["echo", "hello"], ...unset };
  const { Id } = await post("/containers/java/exec", command);
  assert.match(await post(`/exec/${Id}/start`, { Detach: null, Tty: null }), /hello\n$/);
});
