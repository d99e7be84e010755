// Roll a stack back to a release. The rollback does what its plan has shown, or is refused.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { RollbackRequest } from "../api/types.ts";
import { usePlan } from "../data/plan.ts";
import { commandLine } from "../model/changes.ts";
import { Confirm } from "./Action.tsx";
import { isApproved, PlanPanel } from "./Plan.tsx";
import { planRollback, rollBackStack } from "./requests.ts";

interface Props {
  stack: string;
  release: number;
  onClose: () => void;
}

export function RollbackDialog({ stack, release, onClose }: Props): JSX.Element {
  const [request, setRequest] = useState<RollbackRequest>({ Stack: stack, To: release, Prune: false });
  const planning = usePlan(request, planRollback);
  useEffect(planning.request, [request]);

  const run = async (): Promise<string[]> => {
    try {
      if (planning.reply) await rollBackStack(request, planning.reply.Plan);
    } finally {
      planning.discard();
    }
    return [];
  };
  const flags = ["--to", String(release), ...(request.Prune ? ["--prune"] : [])];
  return (
    <Confirm
      name="Roll back"
      title={`Roll ${stack} back to release ${release}`}
      command={commandLine("stack", "rollback", ...flags, stack)}
      isReady={isApproved(planning)}
      isEditor
      run={run}
      onClose={onClose}
    >
      <label class="check">
        <input
          type="checkbox"
          checked={request.Prune}
          onChange={(event) => setRequest({ ...request, Prune: event.currentTarget.checked })}
        />
        Remove the services that the release lacks
      </label>
      <PlanPanel planning={planning} />
    </Confirm>
  );
}
