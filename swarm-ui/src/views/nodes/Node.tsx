// One node: its usage, tasks and volumes.

import type { JSX } from "preact";
import { NodeAction } from "../../actions/NodeAction.tsx";
import type { SwarmNode } from "../../api/types.ts";
import { useNodes, useStats, useTasks } from "../../data/swarm.ts";
import { sentence } from "../../model/format.ts";
import { hostname, nodeRole, nodeState } from "../../model/node.ts";
import { Card, Facts, LabelList, PageHeader } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { StateBadge } from "../../ui/Status.tsx";
import { Ago } from "../../ui/Time.tsx";
import { Missing } from "../parts/Missing.tsx";
import { ProblemsOf } from "../parts/Problems.tsx";
import { TimelineCard } from "../parts/Timeline.tsx";
import { UsageCard } from "../parts/Usage.tsx";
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
          cpus={(usage?.TotalNanoCPUs || Resources?.NanoCPUs || 1e9) / 1e9}
        />
        <TasksCard tasks={tasks} stats={stats.data} hide="node" />
        <Volumes node={node} />
      </div>
      <div class="column">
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
        <NodeAction key={node.ID} node={node} />
      </PageHeader>
      <ProblemsOf ids={[node.ID]} />
      <Body node={node} />
    </>
  );
}
