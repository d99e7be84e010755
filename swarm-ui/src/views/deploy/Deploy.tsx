// Deploy a stack: the file, its plan, and the rollout. The file and its variables are only in memory.

import "./deploy.css";
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { isApproved, PlanPanel, Refused } from "../../actions/Plan.tsx";
import { deployStack, planStack } from "../../actions/requests.ts";
import { ApiError } from "../../api/client.ts";
import { usePlan } from "../../data/plan.ts";
import { useSession } from "../../data/session.ts";
import { rolledOut } from "../../model/plan.ts";
import { refusal } from "../../model/roles.ts";
import { type Draft, obstacle, PASTED, requestOf } from "../../model/stack.ts";
import { Card, PageHeader } from "../../ui/Page.tsx";
import { Forbidden } from "../../ui/States.tsx";
import { Deployed, type Deployment } from "./Deployed.tsx";
import { DraftForm } from "./DraftForm.tsx";

type Outcome = { state: "sending" } | { state: "failed"; text: string } | { state: "done"; deployment: Deployment };

function Steps({ stack }: { stack: string }): JSX.Element {
  const [draft, setDraft] = useState<Draft>({
    name: stack,
    fileName: PASTED,
    content: "",
    variables: [],
    prune: false,
  });
  const [outcome, setOutcome] = useState<Outcome>();
  const planning = usePlan(draft, (it) => {
    setOutcome(undefined);
    return planStack(requestOf(it));
  });
  const unready = useMemo(() => obstacle(draft), [draft]);
  const isSending = outcome?.state === "sending";
  const canDeploy = isApproved(planning) && !isSending;
  const deploy = async (): Promise<void> => {
    if (!canDeploy || !planning.reply) return;
    const request = requestOf(draft);
    const plan = planning.reply.Plan;
    setOutcome({ state: "sending" });
    try {
      const reply = await deployStack(request, plan);
      setOutcome({ state: "done", deployment: { stack: request.Name, changed: rolledOut(plan), reply } });
    } catch (failure) {
      const { status, message } = ApiError.from(failure);
      const doubt = status === 0 ? "\nThe stack may have been deployed all the same." : "";
      setOutcome({ state: "failed", text: message + doubt });
    }
    // Even a failed deployment may have made some of its changes.
    planning.discard();
  };
  return (
    <div class="deploy">
      <DraftForm draft={draft} isLocked={isSending} onChange={setDraft} />
      <div class="column">
        <Card title="Plan">
          <PlanPanel planning={planning} obstacle={isSending ? "Deploying…" : unready} />
          {outcome?.state === "failed" && (
            <div role="alert">
              <Refused message={outcome.text} />
            </div>
          )}
          <div class="deploy-footer">
            <button type="button" class="button primary" aria-disabled={!canDeploy} onClick={deploy}>
              {isSending && <span class="spinner" />}
              Deploy
            </button>
          </div>
        </Card>
        {outcome?.state === "done" && <Deployed {...outcome.deployment} />}
      </div>
    </div>
  );
}

export function DeployView({ stack = "" }: { stack?: string }): JSX.Element {
  const reason = refusal(useSession(), "deploy");
  return (
    <>
      <PageHeader title="Deploy a stack" crumbs={[["Services", "#/services"]]} />
      {reason ? <Forbidden reason={reason} /> : <Steps stack={stack} />}
    </>
  );
}
