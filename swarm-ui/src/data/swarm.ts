// The swarm's objects. Events reload them, so the intervals matter only for changes that have no event.

import { useMemo } from "preact/hooks";
import { ApiError, filters, query } from "../api/client.ts";
import type {
  Containers,
  Info,
  Network,
  Problems,
  Release,
  Service,
  Stats,
  StoredFile,
  SwarmNode,
  Task,
  VolumeHomes,
} from "../api/types.ts";
import type { FileKind } from "../model/files.ts";
import { nodeState } from "../model/node.ts";
import { RELEASES } from "../model/release.ts";
import { type Ability, refusal } from "../model/roles.ts";
import { health } from "../model/service.ts";
import type { State } from "../model/tone.ts";
import { type Loaded, usePoll } from "./poll.ts";
import { useSession } from "./session.ts";

export function useServices(): Loaded<Service[]> {
  return usePoll("/services?status=true", 10_000);
}

export function useNodes(): Loaded<SwarmNode[]> {
  return usePoll("/nodes", 5000);
}

/** The networks of the swarm, without those of this node alone. */
export function useNetworks(): Loaded<Network[]> {
  return usePoll(`/networks${query({ filters: filters({ scope: ["swarm"] }) })}`, 60_000);
}

export function useInfo(): Loaded<Info> {
  return usePoll("/info", 60_000);
}

/** The tasks that match Docker's filters. No view lists all tasks: 5,000 of them are 9 MB. */
export function useTasks(wanted: Record<string, readonly string[]> | null): Loaded<Task[]> {
  return usePoll(wanted && `/tasks${query({ filters: filters(wanted) })}`, 5000);
}

/** Does not ask for what the role would be refused, because each refusal is a line in the audit log. */
export function usePermitted<T>(ability: Ability, path: string | null, everyMs: number): Loaded<T> {
  const reason = refusal(useSession(), ability);
  const loaded = usePoll<T>(reason ? null : path, everyMs);
  return reason ? { error: new ApiError(403, reason) } : loaded;
}

export function useProblems(): Loaded<Problems> {
  return usePermitted("problems", "/swarm.v1/problems", 4000);
}

/** The state of a service, in agreement with the list of problems. */
export function useHealth(): (service: Service) => State {
  const { data, error } = useProblems();
  return (service) => {
    const own = data?.HasQuorum && !error ? data.Problems.filter((it) => it.ID === service.ID) : undefined;
    return health(service, own);
  };
}

/** The state of a node, in agreement with the list of problems. */
export function useNodeState(): (node: SwarmNode) => State {
  const problems = useProblems().data?.Problems ?? [];
  return (node) => nodeState(node, problems);
}

export function useStats(wanted: { services?: string; nodes?: string; tasks?: boolean } | null): Loaded<Stats> {
  return usePermitted("usage", wanted && `/swarm.v1/stats${query(wanted)}`, 3000);
}

/** The newest is first. */
export function useReleases(wanted: { stack: string } | { service: string }): Loaded<Release[]> {
  return usePermitted("history", `${RELEASES}${query(wanted)}`, 5000);
}

export function useContainers(): Loaded<Containers> {
  return usePermitted("containers", "/swarm.v1/containers", 10_000);
}

/** The list of configs has their content, so each request is a line in the audit log. Events reload both lists. */
export function useFiles(kind: FileKind): Loaded<StoredFile[]> {
  return usePermitted("files", `/${kind}s`, 3_600_000);
}

export function useVolumes(): Loaded<VolumeHomes> {
  return usePermitted("volumes", "/swarm.v1/volumes", 5000);
}

/** The volumes with their sizes. Every node measures its disk for this, so it is rarely repeated. */
export function useVolumeCopies(): Loaded<VolumeHomes> {
  return usePermitted("volumes", "/swarm.v1/volumes?copies=true", 600_000);
}

export function useById<T extends { ID: string }>(loaded: Loaded<T[]>): ReadonlyMap<string, T> {
  return useMemo(() => new Map(loaded.data?.map((it) => [it.ID, it])), [loaded.data]);
}
