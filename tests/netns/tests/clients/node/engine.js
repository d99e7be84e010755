// The engine under test: the only node of a swarm, at $DOCKER_HOST. $IMAGE has busybox, but no bash.

const assert = require("node:assert/strict");
const http = require("node:http");
const { buffer } = require("node:stream/consumers");
const { setTimeout: pause } = require("node:timers/promises");

const { DOCKER_HOST, IMAGE } = process.env;
assert(DOCKER_HOST?.startsWith("unix://") && IMAGE, "set DOCKER_HOST to a unix socket, and IMAGE");
const socketPath = DOCKER_HOST.slice("unix://".length);

/** Sends a request that must succeed. Returns the reply's JSON, or else its text. */
async function request(method, path, body) {
  const headers = { "Content-Type": "application/json" };
  const reply = await new Promise((resolve, reject) => {
    const sent = http.request({ socketPath, method, path, headers, agent: false }, resolve);
    sent.on("error", reject).end(JSON.stringify(body));
  });
  const text = (await buffer(reply)).toString();
  assert(reply.statusCode < 300, `${method} ${path}: ${reply.statusCode} ${text}`);
  const isWhole = text && reply.headers["content-type"]?.includes("json") && !path.includes("/images/create");
  return isWhole ? JSON.parse(text) : text;
}

const get = (path) => request("GET", path);
const post = (path, body) => request("POST", path, body);

/** Waits until `look` returns something. */
async function until(what, look) {
  for (const deadline = Date.now() + 60_000; Date.now() < deadline; await pause(50)) {
    const found = await look();
    if (found) return found;
  }
  assert.fail(`timed out waiting for ${what}`);
}

/** Waits for a task of a service that has this state and satisfies `fits`. */
function task(service, state, fits = () => true) {
  const filters = encodeURIComponent(JSON.stringify({ service: [service] }));
  return until(`a ${state} task of ${service}`, async () =>
    (await get(`/tasks?filters=${filters}`)).find((it) => it.Status.State === state && fits(it)),
  );
}

/** A server on port 80 that ends at once when it is stopped. */
const SERVER = ["sh", "-c", "trap exit TERM; httpd -f -p 80 -h /etc & echo serves; wait"];

const pull = () => post(`/images/create?fromImage=${encodeURIComponent(IMAGE)}`);

/** Starts a container of `SERVER`. */
async function run(name, more) {
  await pull();
  await post(`/containers/create?name=${name}`, { Image: IMAGE, Cmd: SERVER, ...more });
  await post(`/containers/${name}/start`);
}

module.exports = { IMAGE, SERVER, get, post, pull, request, run, socketPath, task, until };
