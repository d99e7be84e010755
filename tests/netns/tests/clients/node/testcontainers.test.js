// Testcontainers for Node, as its users write a test.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { IMAGE, SERVER, get } = require("./engine.js");

// Its reaper is an image from Docker Hub.
process.env.TESTCONTAINERS_RYUK_DISABLED = "true";
process.env.TESTCONTAINERS_HOST_OVERRIDE = "127.0.0.1";
const { GenericContainer, Wait } = require("testcontainers");

test("containers start, run commands, restart and go", async () => {
  // Without an engine at DOCKER_HOST, it would look for another.
  await get("/_ping");
  const server = () => new GenericContainer(IMAGE).withCommand(SERVER);

  // The default wait probes the port from inside, also with bash.
  const web = await server().withExposedPorts(80).withHostname("web").start();
  const page = await fetch(`http://${web.getHost()}:${web.getMappedPort(80)}/hostname`);
  assert.equal(await page.text(), "web\n");
  const { stdout, stderr, exitCode } = await web.exec(["sh", "-c", "echo out; echo err >&2; exit 3"]);
  assert.deepEqual([stdout, stderr, exitCode], ["out\n", "err\n", 3]);

  // After a restart it reads the log from StartedAt on.
  const logging = await server().withWaitStrategy(Wait.forLogMessage("serves")).start();
  await logging.restart();

  await Promise.all([web.stop(), logging.stop()]);
  const ours = new Set([web.getId(), logging.getId()]);
  assert(!(await get("/containers/json?all=1")).some((it) => ours.has(it.Id)));
});
