// Rebalance a service. The dialog shows the result of a dry run first.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import type { RebalancePlan, Service } from "../api/types.ts";
import type { Loaded } from "../data/poll.ts";
import { commandLine } from "../model/changes.ts";
import { Await, Notice } from "../ui/States.tsx";
import { ActionButton, Confirm } from "./Action.tsx";
import { rebalance } from "./requests.ts";

function Plan({ Moves, Stays }: RebalancePlan): JSX.Element {
  const [stays] = Stays ?? [];
  if (!Moves?.length) {
    if (!stays) return <Notice tone="ok">The service is balanced.</Notice>;
    return (
      <Notice tone="idle">
        {stays.Waits ? "The moves will wait" : "No task can move"}: {stays.Reason}
      </Notice>
    );
  }
  return (
    <>
      <p>One task moves at a time, and the new one starts before the old one stops.</p>
      <ul aria-label="Moves">
        {Moves.map(({ Task, From, To }) => (
          <li key={`${Task} ${To}`}>
            <code>{Task}</code> from {From} to {To}
          </li>
        ))}
      </ul>
    </>
  );
}

function RebalanceDialog({ service, onClose }: { service: Service; onClose: () => void }): JSX.Element {
  const [plan, setPlan] = useState<Loaded<RebalancePlan>>({});
  useEffect(() => {
    rebalance(service.ID, true).then(
      (data) => setPlan({ data }),
      (error) => setPlan({ error: ApiError.from(error) }),
    );
  }, [service.ID]);
  const name = service.Spec.Name;
  const run = async (): Promise<string[]> => {
    await rebalance(service.ID, false);
    return [];
  };
  return (
    <Confirm
      name="Rebalance"
      title={`Rebalance ${name}`}
      command={commandLine("service", "rebalance", name)}
      isReady={Boolean(plan.data?.Moves?.length || plan.data?.Stays?.some((it) => it.Waits))}
      run={run}
      onClose={onClose}
    >
      <Await loaded={plan} what="the moves">
        {Plan}
      </Await>
    </Confirm>
  );
}

export function RebalanceAction({ service }: { service: Service }): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <ActionButton name="Rebalance" icon="arrow" ability="rebalance" onClick={() => setOpen(true)} />
      {isOpen && <RebalanceDialog service={service} onClose={() => setOpen(false)} />}
    </>
  );
}
