// What the controllers do with a service: a cron job's schedule, what a rollout waits for, and the latest decisions.

import type { JSX } from "preact";
import type { CronRun, Decision, Service } from "../../api/types.ts";
import { useProblems } from "../../data/swarm.ts";
import { cronSetting, decisionText, hold, outcomeTone, runState } from "../../model/decisions.ts";
import { duration, sentence } from "../../model/format.ts";
import { href } from "../../router.ts";
import { Card, Facts } from "../../ui/Page.tsx";
import { Notice } from "../../ui/States.tsx";
import { Status } from "../../ui/Status.tsx";
import { Ago, Due } from "../../ui/Time.tsx";

const textOf = ({ Action, Message, Detail }: Decision): string => decisionText(Action, Message, Detail);

/** A rollout that cannot go on is a problem, which has a notice already. */
export function HoldNotice({ service }: { service: Service }): JSX.Element | null {
  const held = hold(service);
  const problems = useProblems().data?.Problems;
  if (!held || problems?.some((it) => it.ID === service.ID && it.Kind === "rollout-blocked")) return null;
  return (
    <div class="notices">
      <Notice tone={held.tone}>
        <strong>The rollout has not begun.</strong> {sentence(textOf(held.decision))}
      </Notice>
    </div>
  );
}

function LastRun({ run }: { run: CronRun }): JSX.Element {
  const { tone, label } = runState(run);
  return (
    <>
      <Status tone={tone}>{label}</Status>
      <span class="muted">
        began <Ago time={run.StartedAt} />
        {!run.ScheduledAt && " on request"}
        {run.EndedAt && `, took ${duration(Math.max(Date.parse(run.EndedAt) - Date.parse(run.StartedAt), 0))}`}
      </span>
    </>
  );
}

export function ScheduleCard({ service }: { service: Service }): JSX.Element | null {
  if (!service.CronStatus) return null;
  const { NextRun, Delayed, LastRun: run, LastSuccess } = service.CronStatus;
  const next = Delayed ? "It is due, and waits." : NextRun ? <Due time={NextRun} /> : "None: the job is suspended.";
  return (
    <Card title="Schedule">
      <Facts
        items={[
          ["Runs at", <code key="schedule">{cronSetting(service, "schedule")}</code>],
          ["Time zone", cronSetting(service, "timezone") ?? "UTC"],
          ["Next run", next],
          ["Last run", run ? <LastRun key="last" run={run} /> : "None yet."],
          ["Last success", run?.State !== "succeeded" && LastSuccess && <Ago key="success" time={LastSuccess} />],
        ]}
      />
    </Card>
  );
}

function Entry({ decision }: { decision: Decision }): JSX.Element {
  const tone = outcomeTone(decision.Outcome);
  return (
    <li class={tone && `tone-${tone}`}>
      <div>{sentence(textOf(decision))}</div>
      <p class="muted">
        <Ago time={decision.Time} /> · {decision.Controller}: {decision.Action}
        {decision.TaskID && (
          <>
            {" · "}
            <a href={href.task(decision.TaskID)}>Task</a>
          </>
        )}
      </p>
    </li>
  );
}

export function DecisionsCard({ service: { Decisions } }: { service: Service }): JSX.Element | null {
  if (!Decisions) return null;
  return (
    <Card title="Decisions">
      <ol class="timeline">
        {Decisions.toReversed().map((it) => (
          <Entry key={`${it.Time} ${it.Action} ${textOf(it)}`} decision={it} />
        ))}
      </ol>
    </Card>
  );
}
