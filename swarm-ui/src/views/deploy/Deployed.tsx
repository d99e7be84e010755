// A deployment's output, and the live state of its stack's services.

import type { JSX } from "preact";
import { Warnings } from "../../actions/Plan.tsx";
import type { Service, StackReply } from "../../api/types.ts";
import { useHealth, useServices, useTasks } from "../../data/swarm.ts";
import { natural } from "../../model/format.ts";
import { isJob, replicas, stackOf } from "../../model/service.ts";
import { href } from "../../router.ts";
import { Card } from "../../ui/Page.tsx";
import { Await, Notice } from "../../ui/States.tsx";
import { StateBadge } from "../../ui/Status.tsx";
import { ProblemsOf } from "../parts/Problems.tsx";
import { Progress } from "../services/Rollout.tsx";

/** The most services that get a progress bar. Each bar polls two lists of tasks. */
const MAX_BARS = 8;

export interface Deployment {
  stack: string;
  /** The names of the services that were created or updated. */
  changed: readonly string[];
  reply: StackReply;
}

function Member({ service, hasBar }: { service: Service; hasBar: boolean }): JSX.Element {
  const tasks = useTasks(hasBar ? { service: [service.ID] } : null);
  const { running, desired } = replicas(service);
  return (
    <li>
      <div class="deployed-service">
        <a href={href.service(service.Spec.Name, "rollout")}>{service.Spec.Name}</a>
        <StateBadge state={useHealth()(service)} />
        {!service.CronStatus && (
          <span class="num muted">
            {running} of {desired} {isJob(service) ? "completed" : "running"}
          </span>
        )}
      </div>
      {hasBar && desired > 0 && <Progress service={service} tasks={tasks} />}
    </li>
  );
}

export function Deployed({ stack, changed, reply }: Deployment): JSX.Element {
  const withBars = changed.slice(0, MAX_BARS);
  const members = (all: Service[]): JSX.Element => {
    const own = all.filter((it) => stackOf(it) === stack).sort((one, other) => natural(one.Spec.Name, other.Spec.Name));
    return (
      <>
        <ProblemsOf ids={own.map((it) => it.ID)} />
        <ul class="deployed" aria-label="Services">
          {own.map((it) => (
            <Member key={it.ID} service={it} hasBar={!isJob(it) && withBars.includes(it.Spec.Name)} />
          ))}
        </ul>
      </>
    );
  };
  return (
    <>
      <Card title="Output">
        <div class="notices" role="alert">
          <Notice tone="ok">The changes to {stack} are stored.</Notice>
          <Warnings texts={reply.Warnings} />
        </div>
        {reply.Output.length > 0 && <pre class="lines">{reply.Output.join("\n")}</pre>}
      </Card>
      <Card title="Rollout" actions={<a href={href.stack(stack)}>Show the stack</a>}>
        <Await loaded={useServices()} what="the services">
          {members}
        </Await>
      </Card>
    </>
  );
}
