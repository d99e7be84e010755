// A service's last update: how far it is, and what it has changed. And the whole specification.

import type { JSX } from "preact";
import { parseExact, stringifyExact } from "../../api/json.ts";
import type { Service, Task } from "../../api/types.ts";
import { type Loaded, usePoll } from "../../data/poll.ts";
import { useSession } from "../../data/session.ts";
import { useProblems, useTasks } from "../../data/swarm.ts";
import { commandLine } from "../../model/changes.ts";
import { duration, plural, sentence } from "../../model/format.ts";
import { seesWhole } from "../../model/roles.ts";
import { expectedTasks, isJob, updateState } from "../../model/service.ts";
import { progress, rolledBack } from "../../model/task.ts";
import { Command, CopyButton } from "../../ui/Command.tsx";
import { Diff } from "../../ui/Diff.tsx";
import { Card, Facts } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Status } from "../../ui/Status.tsx";
import { Ago } from "../../ui/Time.tsx";
import { TimelineCard } from "../parts/Timeline.tsx";

function useExact(service: Service): Loaded<Service> {
  return usePoll(`/services/${service.ID}`, 10_000, parseExact);
}

function Redacted({ service }: { service: Service }): JSX.Element | null {
  const session = useSession();
  if (seesWhole(session, service.ID)) return null;
  return (
    <p class="card-note">
      The role {session.Role} does not see this service's environment, command, mounts, health check and secrets.
    </p>
  );
}

export function Progress({ service, tasks }: { service: Service; tasks: Loaded<Task[]> }): JSX.Element {
  const fresh = useTasks({ service: [service.ID], "_up-to-date": ["true"] });
  const bar = (all: Task[], upToDate: Task[]): JSX.Element => {
    const parts = progress(all, new Set(upToDate.map((it) => it.ID)), expectedTasks(service));
    return (
      <div class="progress">
        <div class="progress-bar" aria-hidden="true">
          {parts.map(
            ({ tone, label, count }) =>
              count > 0 && <i key={label} class={`tone-${tone}`} style={{ flexGrow: count }} />,
          )}
        </div>
        <ul>
          {parts.map(({ tone, label, count }) => (
            <li key={label} class={`tone-${tone}`}>
              <strong class="num">{count}</strong> {label}
            </li>
          ))}
        </ul>
      </div>
    );
  };
  return (
    <Await loaded={tasks.data ? fresh : tasks} what="the tasks">
      {(upToDate) => bar(tasks.data ?? [], upToDate)}
    </Await>
  );
}

function strategy(service: Service): string {
  if (service.CronStatus) return "A change applies from the next run on.";
  if (isJob(service)) return "A job runs again after each change.";
  const { UpdateConfig } = service.Spec;
  const { Parallelism = UpdateConfig ? 0 : 1, Order, Delay, FailureAction } = UpdateConfig ?? {};
  const pace = Parallelism ? `${plural(Parallelism, "task")} at a time` : "All tasks at once";
  const delay = Delay ? `, ${duration(Delay / 1e6)} apart` : "";
  return `${pace}${delay}, ${Order || "stop-first"}; on failure: ${FailureAction || "pause"}`;
}

export function Rollout({ service, tasks }: { service: Service; tasks: Loaded<Task[]> }): JSX.Element {
  const problem = useProblems().data?.Problems.find((it) => it.ID === service.ID && it.Kind === "rolled-back");
  const { tone, label } = updateState(service) ?? { tone: "idle", label: "No update is under way" };
  const undone = problem && rolledBack(tasks.data ?? [], problem.TaskID);
  const { StartedAt, CompletedAt, Message } = (!service.CronStatus && service.UpdateStatus) || {};
  const difference = ({ Spec, PreviousSpec }: Service): JSX.Element => {
    if (undone) return <Diff before={undone.present.Spec} after={undone.failed.Spec} />;
    if (!PreviousSpec) return <Empty icon="undo" title="The service has no previous specification" />;
    return <Diff before={PreviousSpec} after={Spec} />;
  };
  return (
    <div class="columns">
      <div class="column">
        <Card title="Rollout" actions={<Status tone={problem ? "warn" : tone}>{label}</Status>}>
          {!isJob(service) && <Progress service={service} tasks={tasks} />}
          <Facts
            items={[
              ["Cause", problem && sentence(problem.Cause)],
              ["Message", Message && sentence(Message)],
              ["Started", StartedAt && <Ago time={StartedAt} />],
              ["Took", StartedAt && CompletedAt && duration(Date.parse(CompletedAt) - Date.parse(StartedAt))],
              ["Strategy", strategy(service)],
            ]}
          />
        </Card>
        <Card
          title="Difference"
          note={undone ? "of the update that was rolled back" : "from the previous specification to the present one"}
          flush
        >
          <Await loaded={useExact(service)} what="the specification">
            {difference}
          </Await>
          <Redacted service={service} />
        </Card>
      </div>
      <TimelineCard title="History" id={service.ID} limit={12} />
    </div>
  );
}

export function Specification({ service }: { service: Service }): JSX.Element {
  const loaded = useExact(service);
  const text = loaded.data ? stringifyExact(loaded.data.Spec, 2) : "";
  return (
    <>
      <Card title="Specification" actions={text && <CopyButton text={text} label="Copy the specification" />} flush>
        <Await loaded={loaded} what="the specification">
          {() => (
            <pre class="json">
              {text
                .split(/^( *"(?:[^"\\]|\\.)*":)/m)
                .map((part, at) => (at % 2 ? <span key={part + String(at)}>{part}</span> : part))}
            </pre>
          )}
        </Await>
        <Redacted service={service} />
      </Card>
      <Command text={commandLine("service", "inspect", service.Spec.Name)} />
    </>
  );
}
