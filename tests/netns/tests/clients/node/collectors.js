// Log collectors on the address $HOST, each of which prints what it gets as `[name, JSON]` on one line. Fluentd and
// GELF over UDP are other people's servers. $PEM has a certificate and its key, $KEYS the reply of AWS's metadata.

const fs = require("node:fs");
const http = require("node:http");
const https = require("node:https");
const net = require("node:net");
const { once } = require("node:events");
const { buffer } = require("node:stream/consumers");
const { gunzipSync } = require("node:zlib");
const { FluentServer } = require("@fluent-org/logger");
const gelfServer = require("graygelf/server");

const { HOST: host, PEM, KEYS } = process.env;
const identity = { cert: fs.readFileSync(PEM), key: fs.readFileSync(PEM) };
const print = (name, value) => console.log(JSON.stringify([name, value]));
const listen = (server, port) => once(server.listen(port, host), "listening");

function fluentd(port, tlsOptions) {
  const server = new FluentServer({ listenOptions: { host, port }, tlsOptions });
  return server.on("entry", (tag, time, record) => print("fluentd", { tag, time, record })).listen();
}

function gelfOverTcp(socket) {
  let rest = "";
  socket.setEncoding("utf8").on("data", (text) => {
    const messages = (rest + text).split("\0");
    rest = messages.pop();
    for (const message of messages) print("gelf", JSON.parse(message));
  });
}

async function splunk(request, reply) {
  const { method, url, headers } = request;
  const sent = await buffer(request);
  if (url === "/services/collector/event/1.0") return reply.writeHead(307, { location: "/moved" }).end();
  if (url !== "/moved") return reply.writeHead(404).end();
  if (method === "OPTIONS") return reply.end();
  if (headers.authorization !== "Splunk hec-token") return reply.writeHead(403).end(`no ${headers.authorization}`);
  const gzip = headers["content-encoding"] === "gzip";
  const text = (gzip ? gunzipSync(sent) : sent).toString().replaceAll('}{"event"', '},{"event"');
  const channel = headers["x-splunk-request-channel"];
  for (const message of JSON.parse(`[${text}]`)) print("splunk", { gzip, channel, message });
  return reply.end('{"text":"Success","code":0}');
}

function metadata({ method, url, headers }, reply) {
  if (url === "/task") return reply.end(KEYS);
  if (method === "PUT" && url === "/latest/api/token") return reply.end("session");
  const text = {
    "/latest/meta-data/placement/region": "eu-west-1",
    "/latest/meta-data/iam/security-credentials/": "node",
    "/latest/meta-data/iam/security-credentials/node": KEYS,
  }[url];
  return text && headers["x-aws-ec2-metadata-token"] === "session" ? reply.end(text) : reply.writeHead(401).end();
}

// CloudWatch and a source of keys that fails from its second request on. The first batch is throttled.
const requests = { keys: 0, batches: 0 };
async function cloudWatch(request, reply) {
  if (request.url === "/keys") return requests.keys++ ? reply.writeHead(500).end() : reply.end(KEYS);
  const { logEvents } = JSON.parse(await buffer(request));
  if (logEvents && !requests.batches++) return reply.writeHead(400).end('{"__type":"ThrottlingException"}');
  for (const { message } of logEvents ?? []) print("awslogs", message);
  return reply.end("{}");
}

const gelf = gelfServer().listen(12201, host);
gelf.on("message", (message) => print("gelf", message));
const stalled = [];
const neverReads = net.createServer({ pauseOnConnect: true }, (socket) => stalled.push(socket));
Promise.all([
  once(gelf._udp, "listening"),
  listen(net.createServer(gelfOverTcp), 12201),
  fluentd(24224),
  fluentd(24225, identity),
  listen(http.createServer(splunk), 8088),
  listen(https.createServer(identity, splunk), 8089),
  listen(http.createServer(metadata), 8169),
  listen(https.createServer(identity, cloudWatch), 8443),
  listen(neverReads, 9999),
]).then(() => print("ready", true));
