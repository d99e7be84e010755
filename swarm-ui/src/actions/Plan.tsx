// What a deployment or an update would do, and the button that asks for it.

import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { Plan, PlanStep } from "../api/types.ts";
import type { Planning } from "../data/plan.ts";
import { sentence } from "../model/format.ts";
import { hasMarks, listedSteps, tally } from "../model/plan.ts";
import type { Tone } from "../model/tone.ts";
import { Notice } from "../ui/States.tsx";
import { Badge } from "../ui/Status.tsx";

const TONES: Record<PlanStep["Action"], Tone> = {
  create: "ok",
  update: "busy",
  run: "busy",
  remove: "bad",
  keep: "idle",
};

export function Warnings({ texts }: { texts: readonly string[] }): JSX.Element {
  return (
    <>
      {[...new Set(texts)].map((text) => (
        <Notice key={text} tone="warn">
          <strong>Warning:</strong> {text}
        </Notice>
      ))}
    </>
  );
}

/** The manager's message as it is: it may have several lines, and begin with a file's name. */
export function Refused({ message }: { message: string }): JSX.Element {
  return (
    <Notice tone="bad">
      <pre class="lines">{message}</pre>
    </Notice>
  );
}

function Step({ step: { Action, Kind, Name, Summary, Details, Warnings: warnings } }: { step: PlanStep }): JSX.Element {
  return (
    <li>
      <p class="plan-step">
        <Badge tone={TONES[Action]}>{Action}</Badge> <span class="muted">{Kind}</span> <strong>{Name}</strong>{" "}
        <span>{Summary}</span>
      </p>
      {Details.length > 0 && <pre class="lines">{Details.join("\n")}</pre>}
      <Warnings texts={warnings} />
    </li>
  );
}

export function Legend({ details }: { details: readonly string[] }): JSX.Element | null {
  if (!hasMarks(details)) return null;
  return (
    <p class="muted">
      <code>+</code> is added, <code>~</code> is changed, and <code>-</code> is removed. Values are not shown.
    </p>
  );
}

function Steps({ plan }: { plan: Plan }): JSX.Element {
  const steps = listedSteps(plan);
  return (
    <>
      {steps.length > 0 && (
        <ul class="plan-steps framed" aria-label="Steps">
          {steps.map((it) => (
            <Step key={`${it.Action} ${it.Kind} ${it.Name}`} step={it} />
          ))}
        </ul>
      )}
      <Legend details={steps.flatMap((step) => step.Details)} />
      {plan.Notes.map((text) => (
        <p key={text} class="muted">
          {sentence(text)}
        </p>
      ))}
    </>
  );
}

function status({ reply, isBusy, isOutdated }: Planning): string | undefined {
  if (isBusy) return "Computing the plan…";
  if (reply) return reply.Plan.Refusal ? "The change would be refused." : `${tally(reply.Plan)}.`;
  return isOutdated ? "The input has changed. Show the plan again." : undefined;
}

/** `obstacle` says why no plan can be requested yet. */
export function PlanPanel({ planning, obstacle }: { planning: Planning; obstacle?: string }): JSX.Element {
  const { reply, error, isBusy } = planning;
  const refusal = error?.message ?? reply?.Plan.Refusal?.Message;
  const element = useRef<HTMLDivElement>(null);
  // Below a long form, the warnings would be out of sight.
  useEffect(() => {
    if (reply || error) element.current?.scrollIntoView({ block: "nearest" });
  }, [reply, error]);
  return (
    <div ref={element} class="plan" aria-busy={isBusy}>
      <div class="plan-request">
        <button
          type="button"
          class="button"
          aria-disabled={Boolean(obstacle) || isBusy}
          onClick={() => obstacle || planning.request()}
        >
          {isBusy && <span class="spinner" />}
          Show plan
        </button>
        <p role="status" class={reply ? undefined : "muted"}>
          {obstacle ?? status(planning) ?? "Read the plan before you confirm."}
        </p>
      </div>
      {refusal !== undefined && (
        <div role="alert">
          <Refused message={refusal} />
        </div>
      )}
      {reply && <Warnings texts={reply.Warnings} />}
      {reply && <Steps plan={reply.Plan} />}
    </div>
  );
}

/** Whether the plan on display lets the change go ahead. */
export function isApproved({ reply }: Planning): boolean {
  return reply !== undefined && !reply.Plan.Refusal;
}
