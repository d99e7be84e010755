// One task.

import type { JSX } from "preact";
import type { Task } from "../../api/types.ts";
import { usePoll } from "../../data/poll.ts";
import { useSession } from "../../data/session.ts";
import { useServices, useStats, useTasks } from "../../data/swarm.ts";
import { sentence } from "../../model/format.ts";
import { may } from "../../model/roles.ts";
import { bySlot, explanation, hasEnded, isRunning, splitError, taskState } from "../../model/task.ts";
import { href } from "../../router.ts";
import { Card, Facts, PageHeader, Tabs } from "../../ui/Page.tsx";
import { Notice } from "../../ui/States.tsx";
import { StateBadge } from "../../ui/Status.tsx";
import { Ago } from "../../ui/Time.tsx";
import { NodeLink, useTaskName } from "../parts/links.tsx";
import { Missing } from "../parts/Missing.tsx";
import { UsageCard } from "../parts/Usage.tsx";
import { Logs } from "./Logs.tsx";
import { Terminal } from "./Terminal.tsx";

function Summary({ task }: { task: Task }): JSX.Element {
  const { ContainerID, ExitCode } = task.Status.ContainerStatus ?? {};
  const stats = useStats(isRunning(task) ? { services: task.ServiceID, nodes: task.NodeID, tasks: true } : null);
  const addresses = task.NetworksAttachments?.map(({ Network, Addresses }) => (
    <span key={Network.ID}>
      <code>{Addresses?.join(" ")}</code> on <a href={href.network(Network.Spec.Name)}>{Network.Spec.Name}</a>
    </span>
  ));
  const code = (text: string | undefined): JSX.Element | undefined => (text ? <code>{text}</code> : undefined);
  return (
    <>
      <Card title="Details">
        <Facts
          items={[
            ["ID", code(task.ID)],
            ["Node", task.NodeID ? <NodeLink id={task.NodeID} /> : "none yet"],
            ["Desired state", sentence(task.DesiredState)],
            ["Message", task.Status.Message],
            ["Exit code", hasEnded(task) && ContainerID && ExitCode],
            ["Image", code(task.Spec.ContainerSpec?.Image)],
            ["Container", code(ContainerID?.slice(0, 12))],
            ["Addresses", addresses],
            ["Created", <Ago key="created" time={task.CreatedAt} />],
            ["Changed", <Ago key="changed" time={task.Status.Timestamp} />],
          ]}
        />
      </Card>
      {isRunning(task) && (
        <UsageCard id={task.ID} stats={stats} usage={stats.data?.Tasks.find((it) => it.TaskID === task.ID)} />
      )}
    </>
  );
}

export function TaskView({ id, tab = "" }: { id: string; tab?: string }): JSX.Element {
  const loaded = usePoll<Task>(`/tasks/${encodeURIComponent(id)}`, 5000);
  const task = loaded.data;
  const session = useSession();
  const nameOf = useTaskName();
  const service = useServices().data?.find((it) => it.ID === task?.ServiceID);
  const siblings = useTasks(service ? { service: [service.ID] } : null).data ?? [];
  if (!task?.Status) return <Missing kind="task" name={id} loaded={loaded} />;
  const state = taskState(task);
  const slot = bySlot(siblings, () => service).find((all) => all.some((it) => it.ID === task.ID));
  const [why, output] = splitError(explanation(task, slot ?? []) ?? "");
  const tabs = [
    { id: "", text: "Details", to: href.task(id) },
    { id: "logs", text: "Logs", to: href.task(id, "logs"), isLocked: !may(session, "logs", task.ServiceID) },
    { id: "terminal", text: "Terminal", to: href.task(id, "terminal"), isLocked: !may(session, "terminal") },
  ];
  const own = service ? [[service.Spec.Name, href.service(service.Spec.Name)] as const] : [];
  return (
    <>
      <PageHeader
        title={nameOf(task)}
        crumbs={[["Services", "#/services"], ...own]}
        status={<StateBadge state={state} />}
      />
      {why && <Notice tone={state.tone}>{why}</Notice>}
      {output && (
        <Card title="Health check" note="its last output" flush>
          <pre class="json">{output}</pre>
        </Card>
      )}
      <Tabs label="Task" current={tab} tabs={tabs} />
      {tab === "logs" && (
        <Logs object={`/tasks/${task.ID}`} name={nameOf(task)} tasks={{ data: [task] }} serviceId={task.ServiceID} />
      )}
      {tab === "terminal" && <Terminal tasks={{ data: [task] }} />}
      {tab !== "logs" && tab !== "terminal" && <Summary task={task} />}
    </>
  );
}
