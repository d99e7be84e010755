// The first view: what is wrong, and then how the swarm is doing.

import type { ComponentChildren, JSX } from "preact";
import type { NodeUsage, Service, SwarmNode } from "../api/types.ts";
import { useNow } from "../data/clock.ts";
import { useHealth, useNodes, useProblems, useServices, useStats } from "../data/swarm.ts";
import { ago, memory, percent, plural } from "../model/format.ts";
import { byStack, expectedTasks, isJob, replicas } from "../model/service.ts";
import { isTroubled, rank, type State, type Tone } from "../model/tone.ts";
import { href } from "../router.ts";
import { Card, PageHeader } from "../ui/Page.tsx";
import { Await } from "../ui/States.tsx";
import { Bar, Status } from "../ui/Status.tsx";
import { type Column, Table } from "../ui/Table.tsx";
import { NodeTable } from "./nodes/Nodes.tsx";
import { ProblemsCard } from "./parts/Problems.tsx";
import { TimelineCard } from "./parts/Timeline.tsx";
import { shareTone } from "./parts/Usage.tsx";
import { NoServices } from "./services/Services.tsx";

const SHOWN = 10;
const CELLS = 24;

interface TileProps {
  title: string;
  /** Missing while it is unknown. */
  share?: number;
  tone?: Tone;
  figure: string;
  children: ComponentChildren;
}

function Tile({ title, share, tone, figure, children }: TileProps): JSX.Element {
  return (
    <li class="card tile">
      <span class="muted">{title}</span>
      <span class="tile-figure">
        <strong class="num">{share === undefined ? "–" : figure}</strong>
        {share !== undefined && <span class="muted">{children}</span>}
      </span>
      <Bar share={share ?? 0} tone={tone} />
    </li>
  );
}

function Part({
  title,
  part,
  whole,
  text,
}: {
  title: string;
  part: number;
  whole?: number;
  text: string;
}): JSX.Element {
  const share = whole === undefined ? undefined : part / (whole || 1);
  return (
    <Tile title={title} share={share} tone={part < (whole ?? 0) ? "warn" : "ok"} figure={part.toLocaleString("en")}>
      of {whole?.toLocaleString("en")} {text}
    </Tile>
  );
}

function sum<T>(items: readonly T[] | undefined, of: (item: T) => number): number {
  return items?.reduce((total, item) => total + of(item), 0) ?? 0;
}

function tasksOf(services: readonly Service[] | undefined): { running: number; desired: number } {
  const own = services?.filter((it) => !isJob(it));
  const running = sum(own, (it) => Math.min(replicas(it).running, expectedTasks(it)));
  return { running, desired: sum(own, expectedTasks) };
}

function Tiles(props: { services?: Service[]; nodes?: SwarmNode[]; usage?: NodeUsage[] }): JSX.Element {
  const { services, nodes, usage } = props;
  const health = useHealth();
  const { running, desired } = tasksOf(services);
  const [cpus, bytes] = [sum(usage, (it) => it.TotalNanoCPUs), sum(usage, (it) => it.TotalMemoryBytes)];
  const cpu = cpus ? sum(usage, (it) => it.NanoCPUs) / cpus : undefined;
  const used = bytes ? sum(usage, (it) => it.MemoryBytes) / bytes : undefined;
  return (
    <ul class="tiles" aria-label="Totals">
      <Part
        title="Services"
        part={sum(services, (it) => Number(!isTroubled(health(it))))}
        whole={services?.length}
        text="healthy"
      />
      <Part title="Tasks" part={running} whole={services && desired} text="running" />
      <Part
        title="Nodes"
        part={sum(nodes, (it) => Number(it.Status.State === "ready"))}
        whole={nodes?.length}
        text="up"
      />
      <Tile title="CPU" share={cpu} tone={shareTone(cpu ?? 0)} figure={percent(cpu ?? 0)}>
        of {plural(Math.round(cpus / 1e9), "CPU")}
      </Tile>
      <Tile title="Memory" share={used} tone={shareTone(used ?? 0)} figure={percent(used ?? 0)}>
        of {memory(bytes)}
      </Tile>
    </ul>
  );
}

interface Stack {
  name: string;
  services: Service[];
  /** Of each service, the worst first. */
  states: (State & { service: string })[];
}

function StackState({ states }: Stack): JSX.Element {
  const { tone = "idle", label = "" } = states[0] ?? {};
  const troubled = states.filter(isTroubled).length;
  return <Status tone={tone}>{troubled > 0 ? `${troubled} with problems` : label}</Status>;
}

const STACK_COLUMNS: Column<Stack>[] = [
  {
    title: "Stack",
    cell: ({ name }) => (
      <a class="name" href={name ? href.stack(name) : "#/services"}>
        {name || "Without a stack"}
      </a>
    ),
  },
  { title: "State", cell: StackState },
  {
    title: "Services",
    wide: true,
    cell: ({ states }) => (
      <span class="cells">
        <span class="num">{states.length}</span>
        {states.slice(0, CELLS).map(({ service, tone, label }) => (
          <i key={service} class={`tone-${tone}`} title={`${service}: ${label}`} />
        ))}
      </span>
    ),
  },
  {
    title: "Tasks",
    numeric: true,
    cell: ({ services }) => `${tasksOf(services).running} / ${tasksOf(services).desired}`,
  },
];

function Stacks({ services: all }: { services: Service[] }): JSX.Element {
  const health = useHealth();
  if (all.length === 0) return <NoServices />;
  const stacks = byStack(all).map(([name, services]) => {
    const states = services.map((it) => ({ service: it.Spec.Name, ...health(it) }));
    return { name, services, states: states.sort((one, other) => rank(one.tone) - rank(other.tone)) };
  });
  const worst = ({ states }: Stack): number => rank(states[0]?.tone ?? "idle");
  stacks.sort((one, other) => worst(one) - worst(other));
  return (
    <>
      <Table label="Stacks" rows={stacks.slice(0, SHOWN)} rowKey={(it) => it.name} columns={STACK_COLUMNS} />
      {stacks.length > SHOWN && <p class="card-note">There are {stacks.length - SHOWN} more.</p>}
    </>
  );
}

function LastBackup({ time }: { time: string }): JSX.Element {
  const now = useNow();
  return <span>Last off-site backup: {time === "" ? "none is complete yet" : ago(Date.parse(time), now)}</span>;
}

export function Overview(): JSX.Element {
  const services = useServices();
  const nodes = useNodes();
  const stats = useStats({});
  const backup = useProblems().data?.LastBackup;
  return (
    <>
      <PageHeader title="Overview" meta={backup !== undefined && <LastBackup time={backup} />} />
      <ProblemsCard />
      <Tiles services={services.data} nodes={nodes.data} usage={stats.data?.Nodes} />
      <div class="columns">
        <div class="column">
          <Card title="Stacks" actions={<a href="#/services">All services</a>} flush>
            <Await loaded={services} what="the services">
              {(all) => <Stacks services={all} />}
            </Await>
          </Card>
          <Card title="Nodes" actions={<a href="#/nodes">All nodes</a>} flush>
            <Await loaded={nodes} what="the nodes">
              {(all) => <NodeTable nodes={all} limit={SHOWN} />}
            </Await>
          </Card>
        </div>
        <TimelineCard title="Recent changes" limit={7} />
      </div>
    </>
  );
}
