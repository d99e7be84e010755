// Edit a service's environment. The update needs a plan first.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import type { Service } from "../api/types.ts";
import { usePlan } from "../data/plan.ts";
import { useSession } from "../data/session.ts";
import { command, update } from "../model/changes.ts";
import { may } from "../model/roles.ts";
import { environmentOf, environmentRows, faultsOf, type Row } from "../model/rows.ts";
import { stackOf } from "../model/service.ts";
import { href, navigate } from "../router.ts";
import { Rows } from "../ui/Rows.tsx";
import { Await, Notice } from "../ui/States.tsx";
import { ActionButton, Confirm } from "./Action.tsx";
import { isApproved, PlanPanel } from "./Plan.tsx";
import { changeService, Overtaken, planService, readService } from "./requests.ts";

const entriesOf = (service: Service): string[] => service.Spec.TaskTemplate.ContainerSpec?.Env ?? [];
const isSame = (one: string[], other: string[]): boolean => JSON.stringify(one) === JSON.stringify(other);

function EnvironmentDialog({ service, onClose }: { service: Service; onClose: () => void }): JSX.Element {
  // The dialog does not follow the service: the user confirms a change of what it shows.
  const [shown, setShown] = useState<Service>();
  const [error, setError] = useState<ApiError>();
  const [rows, setRows] = useState<Row[]>([]);
  const startFrom = (now: Service): void => {
    setShown(now);
    setRows(environmentRows(entriesOf(now)));
  };
  useEffect(() => {
    readService(service.ID).then(startFrom, (failure) => setError(ApiError.from(failure)));
  }, [service.ID]);
  const change = useMemo(
    () => ({ kind: "environment", before: shown ? entriesOf(shown) : [], after: environmentOf(rows) }) as const,
    [shown, rows],
  );
  const planning = usePlan(change, () => planService(update(shown ?? service, change).spec));
  const [name, stack] = [service.Spec.Name, stackOf(service)];
  const overtakenBy = (now: Service): ApiError => {
    const keepsEdits = isSame(entriesOf(now), change.before);
    if (keepsEdits) setShown(now);
    else startFrom(now);
    const next = keepsEdits ? "Show the plan again." : "The rows now show its new environment.";
    return new ApiError(409, `the service was changed meanwhile, so nothing was done. ${next}`);
  };
  const run = async (): Promise<string[]> => {
    try {
      const warnings = shown ? await changeService(shown, change) : [];
      navigate(href.service(name, "rollout"));
      return warnings;
    } catch (failure) {
      throw failure instanceof Overtaken ? overtakenBy(failure.now) : failure;
    }
  };
  const unchanged = isSame(change.before, change.after) ? "Nothing has been edited yet." : undefined;
  return (
    <Confirm
      name="Update"
      title={`Edit the environment of ${name}`}
      command={command(name, change)}
      isReady={isApproved(planning)}
      isEditor
      run={run}
      onClose={onClose}
    >
      <Await loaded={{ data: shown, error }} what="the service">
        {() => (
          <>
            <Rows label="Environment" noun="variable" absent="no value" rows={rows} onChange={setRows} />
            {stack && (
              <Notice tone="idle">
                The service belongs to the stack {stack}. The next deployment of its file undoes this change.
              </Notice>
            )}
            <PlanPanel planning={planning} obstacle={faultsOf(rows).size > 0 ? "Correct the names." : unchanged} />
          </>
        )}
      </Await>
    </Confirm>
  );
}

export function EnvironmentAction({ service }: { service: Service }): JSX.Element | null {
  const [isOpen, setOpen] = useState(false);
  if (!may(useSession(), "environment")) return null;
  return (
    <>
      <ActionButton name="Edit environment" icon="edit" ability="environment" onClick={() => setOpen(true)} />
      {isOpen && <EnvironmentDialog service={service} onClose={() => setOpen(false)} />}
    </>
  );
}
