// Reads an object, changes it and posts it back, as the command line does.

import { ApiError, get, getExact, post, query } from "../api/client.ts";
import type {
  Distribution,
  Labels,
  Plan,
  PlanReply,
  RebalancePlan,
  Release,
  RollbackRequest,
  Service,
  ServiceSpec,
  Session,
  StackReply,
  StackRequest,
  SwarmNode,
} from "../api/types.ts";
import { invalidate } from "../data/poll.ts";
import { type Change, isUnchanged, update } from "../model/changes.ts";
import { withTag } from "../model/image.ts";
import { RELEASES } from "../model/release.ts";
import { seesWhole } from "../model/roles.ts";

/** Plans and deployments wait for registries, which can take minutes. */
const PLAN_TIMEOUT_MS = 15 * 60_000;

/** Another client has changed the service since the user saw it. */
export class Overtaken extends ApiError {
  constructor(readonly now: Service) {
    super(409, "the service was changed meanwhile, so nothing was done. Confirm again to go on from its new state.");
  }
}

/** Another client has changed the node's labels since the user saw them. */
export class Relabelled extends ApiError {
  constructor(readonly now: Labels) {
    super(409, "the labels were changed meanwhile, so nothing was done. The rows now show the new labels.");
  }
}

/** A leader of 0.6.0 keeps no history. */
async function readReleases(service: string): Promise<Release[]> {
  try {
    return await get<Release[]>(`${RELEASES}${query({ service })}`);
  } catch (error) {
    if (ApiError.from(error).status === 501) return [];
    throw error;
  }
}

export async function readService(id: string): Promise<Service> {
  const [service, releases] = await Promise.all([
    getExact<Service>(`/services/${id}?insertDefaults=false`),
    readReleases(id),
  ]);
  return { ...service, Releases: releases };
}

function unpinned(image: string): string {
  return `image ${image} could not be accessed on a registry to record its digest. Each node will access it independently, possibly leading to different nodes running different versions of the image.`;
}

/** Returns the warnings. No registry credentials are sent, so the service keeps its own. */
export async function changeService(shown: Service, change: Change): Promise<string[]> {
  const image = change.kind === "image" ? withTag(change.image) : undefined;
  const found = image ? await get<Distribution>(`/distribution/${image}/json`).catch(() => undefined) : undefined;
  if (!seesWhole(await get<Session>("/swarm.v1/ui/session"), shown.ID)) {
    throw new ApiError(403, "this session may not change the service");
  }
  const now = await readService(shown.ID);
  if (!isUnchanged(shown, now)) throw new Overtaken(now);
  // The leader refuses the request if the service has another version by then.
  const request = update(now, change, found);
  const path = `/services/${now.ID}/update${query(request.query)}`;
  const reply = await post<{ Warnings?: string[] | null } | null>(path, request.spec);
  invalidate("/services", "/tasks", RELEASES);
  return [...(reply?.Warnings ?? []), ...(image && !found ? [unpinned(image)] : [])];
}

export function rebalance(id: string, isDryRun: boolean): Promise<RebalancePlan> {
  const path = `/swarm.v1/services/rebalance${query({ "dry-run": isDryRun ? 1 : undefined })}`;
  return post(path, { Services: [id] });
}

export async function setAvailability(id: string, availability: string): Promise<string[]> {
  const { Spec, Version } = await getExact<SwarmNode>(`/nodes/${id}`);
  await post(`/nodes/${id}/update?version=${Version.Index}`, { ...Spec, Availability: availability });
  invalidate("/nodes", "/tasks");
  return [];
}

export async function setLabels(id: string, shown: Labels, labels: Labels): Promise<void> {
  const { Spec, Version } = await getExact<SwarmNode>(`/nodes/${id}`);
  const now = Object.entries(Spec.Labels ?? {});
  if (now.length !== Object.keys(shown).length || now.some(([name, value]) => shown[name] !== value)) {
    throw new Relabelled(Spec.Labels ?? {});
  }
  await post(`/nodes/${id}/update?version=${Version.Index}`, { ...Spec, Labels: labels });
  invalidate("/nodes", "/tasks");
}

/** Posts to a route that waits for the leader's plan. */
function postPlanned<T>(path: string, body: unknown): Promise<T> {
  return post<T>(path, body, PLAN_TIMEOUT_MS);
}

export async function planService(spec: ServiceSpec): Promise<PlanReply> {
  return { Plan: await postPlanned<Plan>("/swarm.v1/plan", { Services: [{ Spec: spec }] }), Warnings: [] };
}

export function planStack(stack: StackRequest): Promise<PlanReply> {
  return postPlanned("/swarm.v1/stacks/plan", stack);
}

/** Posts a request that does exactly what the plan has shown, or is refused. */
async function postBound<T>(path: string, request: object, { Token }: Plan): Promise<T> {
  try {
    return await postPlanned(path, { ...request, Token });
  } finally {
    invalidate("/services", "/tasks", "/networks", RELEASES);
  }
}

export function deployStack(stack: StackRequest, plan: Plan): Promise<StackReply> {
  return postBound("/swarm.v1/stacks/deploy", stack, plan);
}

export async function planRollback(request: RollbackRequest): Promise<PlanReply> {
  return { Plan: await postPlanned<Plan>(`${RELEASES}/rollback`, { ...request, DryRun: true }), Warnings: [] };
}

export async function rollBackStack(request: RollbackRequest, plan: Plan): Promise<void> {
  const { Refusal } = await postBound<Plan>(`${RELEASES}/rollback`, request, plan);
  if (Refusal) throw new ApiError(409, Refusal.Message);
}
