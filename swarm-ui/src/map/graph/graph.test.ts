import assert from "node:assert/strict";
import { test } from "node:test";
import { admission } from "./admit.ts";
import type { Graph } from "./graph.ts";
import type { Edge } from "./matrix.ts";
import { parseOptions } from "./options.ts";
import { nameOf } from "./parties.ts";
import { type Call, DENIED, graph, world } from "./samples.ts";
import { describe } from "./traffic.ts";

const SHOP: Call[] = ["outside>a_web", "a_web>a_db", ["b_cron>a_db", DENIED], "b_cron>outside", "prom>a_web"];
const names = ({ cards }: Graph) => cards.map((card) => card.name).join(" ");
const links = (it: Graph) => it.links.map(nameOf);

test("services are grouped by stack, and the outside has a card on each side", () => {
  const { cards, groups } = graph([...SHOP, "container:tool>node:n1"], "", ["a_idle"]);
  assert.deepEqual(
    groups.map(({ title, members }) => [title, members.map((it) => it.title)]),
    [
      ["a", ["db", "idle", "web"]],
      ["b", ["cron"]],
    ],
  );
  assert.deepEqual(
    cards.filter((it) => !it.stack).map((it) => it.id),
    ["container:tool", "node:n1", "outside:in", "outside:out", "service:prom"],
  );
});

test("the ports of a pair are one link, with their sum and their most urgent state", () => {
  const said = (...ports: Partial<Edge>[]) =>
    graph(ports.map((it) => ["a>b", it])).links.map(({ traffic }) => [traffic.state, traffic.past, describe(traffic)]);
  assert.deepEqual(said({}, { Port: 53, Protocol: "udp" }), [["ok", false, "80 +1, 2 kB/s"]]);
  assert.deepEqual(said({ Rate: undefined, Port: undefined, Protocol: "icmp" }), [["idle", false, "icmp, idle"]]);
  assert.deepEqual(said({ Verdicts: [{ Verdict: "audited" }] }), [["audited", false, "80/tcp, audited"]]);
  assert.deepEqual(said({ Dropped: 2 }), [["dropped", true, "80/tcp, dropped, dropped packets: 2"]]);
  assert.deepEqual(said({}, { ...DENIED, Port: 22 }), [
    ["denied", false, "22 +1, denied by policy, dropped packets: 3"],
  ]);
});

test("the link's filters leave a stack with its peers, the problems, or all but a party", () => {
  assert.equal(names(graph(SHOP, "stack=b", ["a_idle", "b_idle"])), "outside a_db b_cron b_idle");
  assert.deepEqual(links(graph(SHOP, "stack=b")), ["b_cron to a_db", "b_cron to outside"]);
  assert.equal(names(graph(SHOP, "problems=1", ["a_idle"])), "a_db b_cron");
  assert.deepEqual(links(graph(SHOP, "hide=service:prom,service:b_cron")), ["outside to a_web", "a_web to a_db"]);
  assert.equal(names(graph(SHOP, "stack=none")), "");
});

test("a large swarm has its stacks folded, which keep their edges and report inner problems", () => {
  const quiet = Array.from({ length: 40 }, (_, index) => `c_${index}`);
  const calls: Call[] = [["a_web>a_db", DENIED], "b_one>a_db", "b_two>a_web"];
  const folded = graph(calls, "", quiet);
  assert.deepEqual(
    folded.cards.map(({ name, detail }) => `${name}: ${detail}`),
    ["a: 1 problem", "b: 2 services", "c: 40 services"],
  );
  assert.deepEqual(
    folded.links.map((it) => [nameOf(it), it.traffic.rate.SentBytes]),
    [["b to a", 2000]],
  );
  assert.deepEqual(links(graph(calls, "open=stack:a", quiet)), ["a_web to a_db", "b to a_db", "b to a_web"]);
  assert.deepEqual(links(graph(calls, "fold=stack:a")), ["b_one to a", "b_two to a"]);
});

test("a link with nonsense shows the default", () => {
  assert.deepEqual(parseOptions(new URLSearchParams("since=-1&view=x&hide=,&from=a&stack=")), {
    scope: { stack: undefined, problems: false, hide: [], open: [], fold: [] },
    since: 300,
    table: false,
    selection: undefined,
  });
});

test("the admitting label names the peer, keeps earlier suggestions, and says when it is the first rule", () => {
  const admit = (call: Call, isEgress: boolean, labels: Record<string, string>) => {
    const [pair] = world([call]).pairs;
    assert.ok(pair?.edges[0]);
    const found = admission({ ...pair, edge: pair.edges[0] }, isEgress, () => labels);
    return found && [found.command.replace("swarm-manager service update --label-add ", ""), found.isFirst];
  };
  const earlier = { "swarm.policy.allow.suggested": "zoo:1/tcp" };
  assert.deepEqual(admit("web>db", false, earlier), ["swarm.policy.allow.web-80-tcp=web:80/tcp db", false]);
  assert.deepEqual(admit(["web>db", { Port: 81 }], false, earlier), [
    "swarm.policy.allow.web-81-tcp=web:81/tcp db",
    false,
  ]);
  const edited = { "swarm.policy.allow.web-80-tcp": "zoo:1/tcp" };
  assert.deepEqual(admit("web>db", false, edited), ["swarm.policy.allow.web-80-tcp=zoo:1/tcp,web:80/tcp db", false]);
  assert.deepEqual(admit("any>db", false, {}), ["swarm.policy.allow.service-any-80-tcp=service=any:80/tcp db", true]);
  assert.deepEqual(admit(["db>outside", { Protocol: "icmp" }], true, { "swarm.policy.egress": "none" }), [
    "swarm.policy.egress.outside-icmp=outside:icmp db",
    false,
  ]);
  assert.equal(admit("web>shop_db", false, {}), undefined, "shop_web exists too");
  assert.equal(admit("container:tool>db", false, {}), undefined);
  assert.equal(admit(["web>db", { Port: undefined, OtherPorts: true }], false, {}), undefined);
});
