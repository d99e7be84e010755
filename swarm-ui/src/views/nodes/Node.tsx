// One node: its usage, tasks and volumes.

import type { JSX } from "preact";
import { NodeAction } from "../../actions/NodeAction.tsx";
import { NodeLabelsAction } from "../../actions/NodeLabels.tsx";
import type { NodeUsage, Resources, SwarmNode, Task } from "../../api/types.ts";
import { useNodeState, useNodes, useStats, useTasks } from "../../data/swarm.ts";
import { bytes, memory, percent, plural, sentence } from "../../model/format.ts";
import { hostname, nodeRole, reserved } from "../../model/node.ts";
import { Card, Facts, LabelList, PageHeader } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Bar, StateBadge } from "../../ui/Status.tsx";
import { Ago } from "../../ui/Time.tsx";
import { ContainersCard } from "../parts/Containers.tsx";
import { Missing } from "../parts/Missing.tsx";
import { ProblemsOf } from "../parts/Problems.tsx";
import { TimelineCard } from "../parts/Timeline.tsx";
import { shareTone, UsageCard } from "../parts/Usage.tsx";
import { TasksCard } from "../services/Tasks.tsx";
import { useMeasuredVolumes, VolumeTable } from "../volumes/Volumes.tsx";
import { capacity } from "./Nodes.tsx";

function Volumes({ node }: { node: SwarmNode }): JSX.Element {
  const name = hostname(node);
  return (
    <Card title="Volumes" flush>
      <Await loaded={useMeasuredVolumes()} what="the volumes">
        {({ Volumes: all }) => {
          const own = all.filter((it) => it.NodeID === node.ID || it.Copies?.some((copy) => copy.Node === name));
          return own.length > 0 ? (
            <VolumeTable volumes={own} node={name} />
          ) : (
            <Empty icon="volume" title="This node has no volumes" />
          );
        }}
      </Await>
    </Card>
  );
}

function share(used: number, total: number | undefined, format: (value: number) => string): JSX.Element | undefined {
  if (!total) return undefined;
  return (
    <span class="share">
      <span class="num">
        {format(used)} of {format(total)} <span class="muted">({percent(used / total)})</span>
      </span>
      <Bar share={used / total} tone={shareTone(used / total)} />
    </span>
  );
}

function Capacity({ usage, total, tasks }: { usage?: NodeUsage; total?: Resources; tasks?: Task[] }): JSX.Element {
  const taken = tasks && reserved(tasks);
  return (
    <Card title="Capacity">
      <Facts
        items={[
          ["Disk in use", (usage && share(usage.DiskBytes, usage.TotalDiskBytes, bytes)) ?? "not reported"],
          ["CPU reserved", taken && share(taken.NanoCPUs, total?.NanoCPUs, (it) => plural(it / 1e9, "CPU"))],
          ["Memory reserved", taken && share(taken.MemoryBytes, total?.MemoryBytes, memory)],
        ]}
      />
    </Card>
  );
}

function Body({ node }: { node: SwarmNode }): JSX.Element {
  const tasks = useTasks({ node: [node.ID] });
  const stats = useStats({ nodes: node.ID, tasks: true });
  const usage = stats.data?.Nodes.find((it) => it.NodeID === node.ID);
  const { Platform, Engine, Resources } = node.Description ?? {};
  return (
    <div class="columns">
      <div class="column">
        <UsageCard
          id={node.ID}
          stats={stats}
          usage={usage}
          capacity={usage ? { NanoCPUs: usage.TotalNanoCPUs, MemoryBytes: usage.TotalMemoryBytes } : Resources}
        />
        <TasksCard tasks={tasks} stats={stats.data} hide="node" />
        <ContainersCard node={hostname(node)} />
        <Volumes node={node} />
      </div>
      <div class="column">
        <Capacity usage={usage} total={Resources} tasks={tasks.data} />
        <Card title="Details">
          <Facts
            items={[
              ["ID", <code key="id">{node.ID}</code>],
              ["Availability", sentence(node.Spec.Availability)],
              ["Message", node.Status.Message],
              ["Raft", node.ManagerStatus && `${node.ManagerStatus.Reachability} at ${node.ManagerStatus.Addr}`],
              ["Platform", Platform && `${Platform.OS}/${Platform.Architecture}`],
              ["Version", Engine?.EngineVersion],
              ["Joined", <Ago key="joined" time={node.CreatedAt} />],
            ]}
          />
        </Card>
        <Card title="Labels">
          <LabelList labels={node.Spec.Labels} />
        </Card>
        <TimelineCard title="History" id={node.ID} limit={5} />
      </div>
    </div>
  );
}

export function NodeView({ name }: { name: string }): JSX.Element {
  const loaded = useNodes();
  const nodeState = useNodeState();
  const node = loaded.data?.find((it) => it.ID === name) ?? loaded.data?.find((it) => hostname(it) === name);
  if (!node) return <Missing kind="node" name={name} loaded={loaded} />;
  const state = nodeState(node);
  return (
    <>
      <PageHeader
        title={hostname(node)}
        crumbs={[["Nodes", "#/nodes"]]}
        status={<StateBadge state={state} />}
        meta={
          <>
            <span>{nodeRole(node)}</span>
            <span>{capacity(node)}</span>
            <code>{node.Status.Addr}</code>
          </>
        }
      >
        <NodeLabelsAction key={`labels ${node.ID}`} node={node} />
        <NodeAction key={node.ID} node={node} />
      </PageHeader>
      <ProblemsOf ids={[node.ID]} />
      <Body node={node} />
    </>
  );
}
