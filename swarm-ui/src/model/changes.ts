// The changes that the page can make, each with the command that does the same.

import { stringifyExact } from "../api/json.ts";
import type { Distribution, Service, ServiceSpec } from "../api/types.ts";
import { withDigest, withTag } from "./image.ts";
import { environmentRows, flagsOf } from "./rows.ts";

export type Change =
  | { kind: "scale"; replicas: string }
  | { kind: "image"; image: string }
  | { kind: "environment"; before: readonly string[]; after: readonly string[] }
  | { kind: "rollback" }
  | { kind: "restore" | "promote"; release: number }
  | { kind: "run" | "restart" };

export interface Update {
  query: Record<string, string>;
  spec: ServiceSpec;
}

function quoted(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

export function commandLine(...words: string[]): string {
  return ["swarm-manager", ...words.map(quoted)].join(" ");
}

export function command(name: string, change: Change): string {
  switch (change.kind) {
    case "scale":
      return commandLine("service", "scale", `${name}=${change.replicas}`);
    case "image":
      return commandLine("service", "update", "--image", change.image, name);
    case "environment": {
      const flags = flagsOf("env", environmentRows(change.before), environmentRows(change.after));
      return commandLine("service", "update", ...flags, name);
    }
    case "rollback":
      return commandLine("service", "rollback", name);
    case "restore":
      return commandLine("service", "rollback", "--to", String(change.release), name);
    case "promote":
      return commandLine("service", "promote", name);
    case "run":
    case "restart":
      return commandLine("service", "update", "--force", name);
  }
}

export function isReplicas(text: string): boolean {
  return /^\d{1,15}$/.test(text);
}

function scaled(spec: ServiceSpec, replicas: number): ServiceSpec {
  const { Replicated, ReplicatedJob } = spec.Mode;
  if (Replicated) return { ...spec, Mode: { Replicated: { ...Replicated, Replicas: replicas } } };
  if (!ReplicatedJob) throw new Error("scale can only be used with replicated or replicated-job mode");
  const job = { MaxConcurrent: replicas, ...ReplicatedJob, TotalCompletions: replicas };
  return { ...spec, Mode: { ReplicatedJob: job } };
}

function forced(spec: ServiceSpec): ServiceSpec {
  const task = spec.TaskTemplate;
  return { ...spec, TaskTemplate: { ...task, ForceUpdate: Number(task.ForceUpdate ?? 0) + 1 } };
}

function withImage(spec: ServiceSpec, image: string, found: Distribution | undefined): ServiceSpec {
  const task = { ...spec.TaskTemplate };
  task.ContainerSpec = { ...task.ContainerSpec, Image: withDigest(withTag(image), found?.Descriptor.digest) };
  // "arm" stands for several variants, and the registry does not say which, so any CPU is taken.
  const platforms = found?.Platforms?.map(({ architecture, os }) =>
    architecture === "arm" ? { OS: os } : { Architecture: architecture, OS: os },
  );
  if (platforms?.length) task.Placement = { ...task.Placement, Platforms: platforms };
  return { ...spec, TaskTemplate: task };
}

function withEnvironment(spec: ServiceSpec, entries: readonly string[]): ServiceSpec {
  const task = spec.TaskTemplate;
  return { ...spec, TaskTemplate: { ...task, ContainerSpec: { ...task.ContainerSpec, Env: [...entries] } } };
}

/** The request for a change. `found` is what the registry knows about the new image, if it replied. */
export function update({ Spec, Version }: Service, change: Change, found?: Distribution): Update {
  const version = String(Version.Index);
  switch (change.kind) {
    case "scale":
      return { query: { version }, spec: scaled(Spec, Number(change.replicas)) };
    case "image":
      return { query: { version, registryAuthFrom: "spec" }, spec: withImage(Spec, change.image, found) };
    case "environment":
      return { query: { version }, spec: withEnvironment(Spec, change.after) };
    case "rollback":
      return { query: { version, rollback: "previous" }, spec: Spec };
    case "restore":
    case "promote": {
      const Labels = { ...Spec.Labels, [`swarm.update.${change.kind}`]: String(change.release) };
      return { query: { version }, spec: { ...Spec, Labels } };
    }
    case "run":
    case "restart":
      return { query: { version }, spec: forced(Spec) };
  }
}

/** Whether the user has decided on the service as it is now. Its version also changes as a rollout goes on. */
export function isUnchanged(shown: Service, now: Service): boolean {
  return stringifyExact([shown.Spec, shown.PreviousSpec]) === stringifyExact([now.Spec, now.PreviousSpec]);
}
