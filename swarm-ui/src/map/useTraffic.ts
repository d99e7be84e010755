// The matrix and the swarm's services, as one world that stays fresh.

import { useMemo, useRef } from "preact/hooks";
import { query } from "../api/client.ts";
import type { Service } from "../api/types.ts";
import type { Loaded } from "../data/poll.ts";
import { useHealth, usePermitted, useProblems, useServices } from "../data/swarm.ts";
import { isJob, replicas, stackOf } from "../model/service.ts";
import type { Tone } from "../model/tone.ts";
import type { Matrix } from "./graph/matrix.ts";
import { type Workload, type World, worldOf } from "./graph/parties.ts";

export const POLL_MS = 3000;

export interface Observed {
  matrix: Matrix;
  world: World;
}

function workloadOf(service: Service, tone: Tone): Workload {
  const { running, desired } = replicas(service);
  return {
    name: service.Spec.Name,
    stack: stackOf(service),
    replicas: `${running}/${desired} ${isJob(service) ? "completed" : "running"}`,
    tone,
  };
}

/** While another window loads, the figures of the last one stay. */
export function useTraffic(since: number): Loaded<Observed> {
  const polled = usePermitted<Matrix>("traffic", `/traffic/matrix${query({ since })}`, POLL_MS);
  const services = useServices();
  const [problems, health] = [useProblems(), useHealth()];
  const last = useRef(polled.data);
  last.current = polled.data ?? last.current;
  const matrix = last.current;
  const data = useMemo(
    () =>
      matrix &&
      services.data && {
        matrix,
        world: worldOf(
          matrix,
          services.data.map((it) => workloadOf(it, health(it).tone)),
        ),
      },
    [matrix, services.data, problems],
  );
  return { data, error: polled.error ?? services.error };
}
