// dockerode repeats the parameters of a call in its body.

const assert = require("node:assert/strict");
const { PassThrough } = require("node:stream");
const { text } = require("node:stream/consumers");
const { test } = require("node:test");
const Docker = require("dockerode");
const { IMAGE, SERVER, run, socketPath, task, until } = require("./engine.js");

const docker = new Docker({ socketPath });

/** Sends an object's spec back with a label. */
async function updatesLabel(inspect, update) {
  const { Spec, Version } = await inspect();
  await update({ ...Spec, Labels: { changed: "yes" }, version: Version.Index });
  assert.deepEqual((await inspect()).Spec, { ...Spec, Labels: { changed: "yes" } });
}

test("a service is updated", async () => {
  const ContainerSpec = { Image: IMAGE, Command: SERVER };
  const service = await docker.createService({ Name: "app", TaskTemplate: { ContainerSpec } });
  await task("app", "running");
  const { Spec, Version } = await service.inspect();
  Spec.TaskTemplate.ContainerSpec.Env = ["RELEASE=2"];
  await service.update({ ...Spec, version: Version.Index });
  await task("app", "running", (it) => it.Spec.ContainerSpec.Env?.includes("RELEASE=2"));
});

test("a node is updated", async () => {
  const node = docker.getNode((await docker.listNodes())[0].ID);
  await updatesLabel(node.inspect.bind(node), node.update.bind(node));
});

test("a secret is updated", async () => {
  const secret = await docker.createSecret({ Name: "token", Data: btoa("s") });
  await updatesLabel(secret.inspect.bind(secret), secret.update.bind(secret));
});

test("the swarm is updated", () => updatesLabel(docker.swarmInspect.bind(docker), docker.swarmUpdate.bind(docker)));

test("an interactive command gets its input", async () => {
  await run("shell");
  const attach = { AttachStdin: true, AttachStdout: true, AttachStderr: true };
  const exec = await docker.getContainer("shell").exec({ Cmd: ["sh", "-c", "tr a-z A-Z; exit 3"], ...attach });
  const stream = await exec.start({ hijack: true, stdin: true });
  const output = new PassThrough();
  docker.modem.demuxStream(stream, output, output);
  stream.on("end", () => output.end()).end("hello");
  assert.equal(await text(output), "HELLO");
  await until("the exit code", async () => (await exec.inspect()).ExitCode === 3);
});
