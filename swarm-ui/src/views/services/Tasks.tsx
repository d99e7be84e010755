// The tasks of a service or a node, each with why it does not run.

import type { JSX } from "preact";
import type { Service, Stats, Task } from "../../api/types.ts";
import type { Loaded } from "../../data/poll.ts";
import { useById, useServices } from "../../data/swarm.ts";
import { natural } from "../../model/format.ts";
import { bySlot, currentOf, explanation, taskState } from "../../model/task.ts";
import { rank } from "../../model/tone.ts";
import { href, setQuery, useRoute } from "../../router.ts";
import { Segmented } from "../../ui/Controls.tsx";
import { Card } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Badge, Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { Ago } from "../../ui/Time.tsx";
import { ImageName, NodeLink, useTaskName } from "../parts/links.tsx";
import { usageColumns } from "../parts/Usage.tsx";

interface Row {
  task: Task;
  name: string;
  why?: string;
}

interface Props {
  tasks: Loaded<Task[]>;
  stats: Stats | undefined;
  /** What all the tasks have in common. */
  hide: "service" | "node";
}

const NAME: Column<Row> = {
  title: "Task",
  sort: (it) => it.name,
  cell: ({ task, name }) => (
    <span class="inline">
      <a class="name" href={href.task(task.ID)}>
        {name}
      </a>
      {task.Canary && <Badge>canary</Badge>}
    </span>
  ),
};
const STATE: Column<Row> = {
  title: "State",
  sort: ({ task }) => rank(taskState(task).tone),
  cell: ({ task }) => <Status tone={taskState(task).tone}>{taskState(task).label}</Status>,
};
const NODE: Column<Row> = { title: "Node", cell: ({ task }) => <NodeLink id={task.NodeID} /> };
const IMAGE: Column<Row> = {
  title: "Image",
  wide: true,
  cell: ({ task }) => <ImageName image={task.Spec.ContainerSpec?.Image ?? ""} />,
};
const SINCE: Column<Row> = {
  title: "Since",
  numeric: true,
  sort: ({ task }) => Date.parse(task.Status.Timestamp),
  cell: ({ task }) => (
    <span class="muted">
      <Ago time={task.Status.Timestamp} />
    </span>
  ),
};

const SHOW = [
  ["", "Current"],
  ["all", "With history"],
] as const;

export function TasksCard({ tasks, stats, hide }: Props): JSX.Element {
  const show = useRoute().query.get("tasks") ?? "";
  const nameOf = useTaskName();
  const usage = new Map(stats?.Tasks.map((it) => [it.TaskID, it]));
  const services = useById(useServices());
  const serviceOf = (task?: Task): Service | undefined => services.get(task?.ServiceID ?? "");
  // The successor of a node's ended task may be on another node, so the task is not the last of its slot.
  const current = (slot: Task[]): Task[] => currentOf(slot, hide === "service" ? serviceOf(slot[0]) : undefined);
  const rows = bySlot(tasks.data ?? [], serviceOf)
    .flatMap((slot) =>
      (show ? slot : current(slot)).map((task) => ({ task, name: nameOf(task), why: explanation(task, slot) })),
    )
    .sort((one, other) => natural(one.name, other.name));
  const columns = [
    NAME,
    STATE,
    ...(hide === "node" ? [] : [NODE]),
    IMAGE,
    ...usageColumns((it: Row) => usage.get(it.task.ID)),
    SINCE,
  ];
  const choice = (
    <Segmented<string> label="Show" value={show} options={SHOW} onChange={(it) => setQuery({ tasks: it })} />
  );
  return (
    <Card title="Tasks" note={tasks.data && rows.length} actions={choice} flush>
      <Await loaded={tasks} what="the tasks">
        {() =>
          rows.length > 0 ? (
            <Table label="Tasks" rows={rows} rowKey={(it) => it.task.ID} columns={columns} detail={(it) => it.why} />
          ) : (
            <Empty icon="task" title={`This ${hide} has no tasks`} />
          )
        }
      </Await>
    </Card>
  );
}
