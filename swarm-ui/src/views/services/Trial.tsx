// The trial of an update: its canaries beside the old tasks.

import type { JSX } from "preact";
import { TrialActions } from "../../actions/ServiceActions.tsx";
import type { Service, Task } from "../../api/types.ts";
import { useTasks } from "../../data/swarm.ts";
import { decisionText } from "../../model/decisions.ts";
import { natural, sentence } from "../../model/format.ts";
import { trialState } from "../../model/release.ts";
import { isWanted, taskState } from "../../model/task.ts";
import { href } from "../../router.ts";
import { Card } from "../../ui/Page.tsx";
import { Status } from "../../ui/Status.tsx";
import { ImageName, useTaskName } from "../parts/links.tsx";

function Side({ title, tasks }: { title: string; tasks: readonly Task[] }): JSX.Element {
  const nameOf = useTaskName();
  const byName = tasks.toSorted((one, other) => natural(nameOf(one), nameOf(other)));
  return (
    <div>
      <h3>{title}</h3>
      {tasks.length === 0 && <p class="muted">None runs.</p>}
      <ul aria-label={title}>
        {byName.map((task) => (
          <li key={task.ID} class="inline">
            <a href={href.task(task.ID)}>{nameOf(task)}</a>
            <Status tone={taskState(task).tone}>{taskState(task).label}</Status>
            <ImageName image={task.Spec.ContainerSpec?.Image ?? ""} />
          </li>
        ))}
      </ul>
    </div>
  );
}

export function TrialCard({ service }: { service: Service }): JSX.Element | null {
  const state = trialState(service);
  const tasks = useTasks(state ? { service: [service.ID] } : null).data?.filter(isWanted) ?? [];
  if (!state) return null;

  const decision = service.Decisions?.findLast(({ Controller }) => Controller === "canary");
  return (
    <Card title={`Trial of ${service.Spec.Name}`} actions={<TrialActions service={service} />}>
      <p class="inline">
        <Status tone={state.tone}>{state.label}</Status>
        {decision && <span class="muted">{sentence(decisionText(decision.Action, decision.Message))}</span>}
      </p>
      <div class="trial">
        <Side title="Old tasks" tasks={tasks.filter((task) => !task.Canary)} />
        <Side title={`Canaries of release ${service.Trial?.Release}`} tasks={tasks.filter((task) => task.Canary)} />
      </div>
    </Card>
  );
}
