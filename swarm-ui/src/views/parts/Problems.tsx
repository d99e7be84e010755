// Problems with their causes: all of them on the overview, and its own above an object.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Problem } from "../../api/types.ts";
import { useProblems } from "../../data/swarm.ts";
import { sentence } from "../../model/format.ts";
import { byCause } from "../../model/problems.ts";
import { href } from "../../router.ts";
import { Command } from "../../ui/Command.tsx";
import { Card } from "../../ui/Page.tsx";
import { Await, Notice } from "../../ui/States.tsx";
import { StatusIcon } from "../../ui/Status.tsx";
import { Ago } from "../../ui/Time.tsx";
import { objectLink } from "./links.tsx";

const SHOWN = 8;

const toneOf = (problem: Problem): "bad" | "warn" => (problem.Severity === "error" ? "bad" : "warn");
const keyOf = (it: Problem): string => `${it.Kind} ${it.ID} ${it.Summary}`;

/** Where to go on looking. */
function lead({ Kind, Name, TaskID }: Problem): JSX.Element | undefined {
  const isOfRollout = ["update-paused", "rolled-back"].includes(Kind) || (Kind === "rollout-blocked" && !TaskID);
  if (Kind === "policy-denied") return <a href={href.service(Name, "traffic")}>Traffic</a>;
  if (isOfRollout) return <a href={href.service(Name, "rollout")}>Rollout</a>;
  return TaskID ? <a href={href.task(TaskID)}>Task</a> : undefined;
}

function Item({ problem }: { problem: Problem }): JSX.Element {
  const to = objectLink(problem.Object, problem.ID, problem.Name);
  return (
    <li data-row>
      <StatusIcon tone={toneOf(problem)} />
      <div class="problem-text">
        <div>
          <span class="sr-only">{problem.Severity}: </span>
          {to ? (
            <a class="name" href={to}>
              {problem.Name}
            </a>
          ) : (
            <strong>{problem.Name || "Swarm"}</strong>
          )}{" "}
          <span class="problem-summary">{sentence(problem.Summary)}</span>
        </div>
        {problem.Cause && <div class="problem-cause">{problem.Cause}</div>}
        {problem.Remedy && <Command text={problem.Remedy} />}
      </div>
      <div class="problem-aside">
        {problem.Since && <Ago time={problem.Since} />}
        <span>{lead(problem)}</span>
      </div>
    </li>
  );
}

function List({ problems }: { problems: readonly Problem[] }): JSX.Element {
  const [isWhole, setWhole] = useState(false);
  return (
    <>
      <ul class="problems">
        {problems.slice(0, isWhole ? undefined : SHOWN).map((it) => (
          <Item key={keyOf(it)} problem={it} />
        ))}
      </ul>
      {problems.length > SHOWN && (
        <button type="button" class="more" onClick={() => setWhole(!isWhole)}>
          {isWhole ? "Show fewer" : `Show all ${problems.length}`}
        </button>
      )}
    </>
  );
}

function AllClear({ isStale }: { isStale: boolean }): JSX.Element {
  return (
    <div class="all-clear">
      <StatusIcon tone={isStale ? "idle" : "ok"} />
      <div>
        <strong>{isStale ? "There were no problems when the swarm last replied" : "No problems"}</strong>
        {!isStale && <p class="muted">Nothing needs an operator.</p>}
      </div>
    </div>
  );
}

export function ProblemsCard(): JSX.Element {
  const loaded = useProblems();
  const problems = byCause(loaded.data?.Problems ?? []);
  return (
    <Card title="Problems" note={problems.length || undefined} flush>
      <Await loaded={loaded} what="the problems">
        {() => (problems.length > 0 ? <List problems={problems} /> : <AllClear isStale={Boolean(loaded.error)} />)}
      </Await>
    </Card>
  );
}

export function ProblemsOf({ ids }: { ids: readonly string[] }): JSX.Element | null {
  const problems = byCause(useProblems().data?.Problems ?? []).filter((it) => ids.includes(it.ID));
  if (problems.length === 0) return null;
  return (
    <div class="notices">
      {problems.map((it) => (
        <Notice key={keyOf(it)} tone={toneOf(it)}>
          <strong>
            {ids.length > 1 && `${it.Name}: `}
            {sentence(it.Summary)}.
          </strong>{" "}
          {sentence(it.Cause)}
          {it.Remedy && <Command text={it.Remedy} />}
        </Notice>
      ))}
    </div>
  );
}
